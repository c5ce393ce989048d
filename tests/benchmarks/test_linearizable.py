"""The check of `linearizable` takes no more than n log n, up to a million calls of two ops each."""

from __future__ import annotations

import gc
import math
import random
import time
from collections.abc import Iterator

import pytest

from onethrone.checker.facts import lists
from onethrone.checker.guarantees.linearizable import first_anomaly
from onethrone.checker.history import Op

LENGTH = 32
CONCURRENT = 50
NOISE = 1.5
"""For a busy machine, and for data that outgrows the processor's caches."""


def history(count: int, per_key: int) -> Iterator[Op]:
    rng, states = random.Random(1), [list(range(1, length + 1)) for length in range(1, LENGTH + 1)]
    for now in range(count):
        key, step = divmod(now, per_key)
        position, is_read = divmod(step, per_key // LENGTH)
        f, value = ("read-list", 0) if is_read else ("append", position + 1)
        outcome = "info" if rng.random() < 0.05 else "ok"
        yield Op(2 * now, now - rng.randrange(CONCURRENT), now, "invoke", f, (key, value, None))
        yield Op(2 * now + 1, now + rng.randrange(CONCURRENT), now, outcome, f, (key, value, states[position]))  # type: ignore[arg-type]


def cpu_s(count: int, per_key: int) -> float:
    gc.disable()  # as `check` does
    try:
        ops = sorted(history(count, per_key), key=lambda op: op.time)
        began = time.process_time()
        assert not any(map(first_anomaly, lists.by_key(ops).values()))
        return time.process_time() - began
    finally:
        gc.enable()


@pytest.mark.benchmark
@pytest.mark.parametrize("keys", ["one key", "rotating keys"])
def test_the_check_grows_no_faster_than_n_log_n(keys: str) -> None:
    costs = []
    for count in (9_600, 100_000, 1_000_000):
        took_s = cpu_s(count, count if keys == "one key" else 2 * LENGTH)
        costs.append(took_s / (count * math.log2(count)))
        print(f"{keys}: {count:,} calls in {took_s:.2f} s, {costs[-1] * 1e9:.0f} ns for each n log n")
    assert max(costs) <= NOISE * costs[0]
