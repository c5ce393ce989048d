"""Random histories of lists.  `python -m tests.checker.random_lists` compares the checker with an exhaustive search."""

from __future__ import annotations

import random
import sys
from collections import Counter
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

from onethrone.checker.facts import lists
from onethrone.checker.guarantees.linearizable import as_guaranteed, first_anomaly
from onethrone.checker.history import Op
from tests.checker.referee.lists import has_an_order


def calls(rng: random.Random, count: int, width: int, wrong: float = 0.0) -> Iterator[dict[str, Any]]:
    """The ops of a server with one list.  It makes each kind of mistake with the probability `wrong`."""
    states: list[list[int]] = [[]]
    for now in range(1, count + 1):
        value, outcome = rng.choice((0, now, now)), rng.choice((*["ok"] * 8, "fail", "info", None))
        state = rng.choice(states) if rng.random() < 2 * wrong else states[-1]
        if value and (outcome == "ok" or rng.random() < (wrong if outcome == "fail" else 0.5)):
            state = [*state, value]
            states.append(state)
        if rng.random() < wrong / 2:
            states.append([*state, rng.randint(1, count)])
        if rng.random() < wrong / 2:
            state = rng.sample(state, len(state))
        time = now + (rng.randint(-5, 5) if rng.random() < 2 * wrong else 0)
        op = {"process": now, "f": "append" if value else "read-list", "value": [1, value, None]}
        yield op | {"type": "invoke", "time": time - rng.randint(0, width)}
        if outcome:
            result = None if outcome != "ok" else [] if value and rng.random() < 0.3 else state
            yield op | {"type": outcome, "time": time + rng.randint(0, width), "value": [1, value, result]}


def compare(seeds: int) -> Counter[str]:
    """Counts the outcomes.  Also asserts that the few ops of each proof are enough to show the violation."""
    outcomes: Counter[str] = Counter()
    for seed in range(seeds):
        rng = random.Random(seed)
        ops = sorted(calls(rng, rng.randint(2, 9), rng.randint(0, 3), 0.12), key=lambda op: op["time"])
        enforced_opt_ins, is_dirty = ["linearizable-reads"] * (rng.random() < 0.6), rng.random() < 0.3
        run: Any = SimpleNamespace(
            claimed=enforced_opt_ins,  # the referee reads the history's key
            unchecked={"linearizable-reads"} - {*enforced_opt_ins},
            dirty_reads=is_dirty,
        )
        anomaly = first_anomaly(as_guaranteed(lists.by_key(Op(n, **op) for n, op in enumerate(ops))[1], run))
        assert (anomaly is None) == has_an_order(ops, vars(run)), seed
        outcomes[anomaly.kind.code if anomaly else "passed"] += 1
        if anomaly:
            proof = {op.index for call in anomaly.proof for op in call.ops}
            seen = {value for call in anomaly.proof for value in call.seen or ()}
            sent = {n for n, op in enumerate(ops) if op["type"] == "invoke" and op["value"][1] in seen}
            assert not has_an_order([ops[n] for n in sorted(proof | sent)], vars(run)), seed
    return outcomes


if __name__ == "__main__":
    print("The checker and the search agree:", dict(compare(int(sys.argv[1]) if sys.argv[1:] else 100_000)))
