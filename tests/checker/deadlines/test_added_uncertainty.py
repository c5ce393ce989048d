"""Adding an uncertainty to a failed history never makes it pass, with or without warnings."""

from __future__ import annotations

import copy
import gzip
import json
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.verdict import Verdict, check
from tests.checker.comparison import GENERATORS
from tests.checker.random_histories import RandomHistory
from tests.support.paths import ROOT

SECOND = 10**9
OPS_MAX = 1500
ONCE_PASSED = (40, 47, 63, 68, 80)
"""Seeds on which this test has found false passes."""
Ops = list[dict[str, Any]]


def insert(ops: Ops, time: int, process: str, f: str, value: Any, type: str = "info") -> None:
    """Adds an op at its place in time, but before the `end` op."""
    position = next((n for n, op in enumerate(ops) if n and op["time"] > time), len(ops) - 1)
    ops.insert(position, {"time": time, "process": process, "type": type, "f": f, "value": value})


def late_wakeup(ops: Ops, host: str, since: int, until: int) -> None:
    insert(ops, since, host, "starved", {"late_ns": until - since})
    insert(ops, until, host, "recovered", {})


def suspension(ops: Ops, host: str, since: int, until: int) -> None:
    insert(ops, since, host, "starved", {"late_ns": until - since, "stood_still": True})
    insert(ops, until, host, "recovered", {"stood_still": True})


def cpu_wait(ops: Ops, host: str, since: int, until: int) -> None:
    span_ns = until - since
    insert(ops, until, host, "cpu-wait", {"span_ns": span_ns, "ran_ns": span_ns // 10, "waited_ns": span_ns * 9 // 10})


def clock_error(ops: Ops, host: str, since: int, until: int) -> None:
    for op in ops:
        if op["process"] == host:
            op["time_error"] = max(op.get("time_error") or 0, (until - since) // 2)


def unverified_pause(ops: Ops, host: str, since: int, until: int) -> None:
    for step, time, answer in (("start", since, "info"), ("stop", until, "ok")):
        value = {"fault": "added", "step": step, "hosts": [host], "effects": [{"paused": [host]}]}
        insert(ops, time - 1, "nemesis", "pause", value, "invoke")
        insert(ops, time, "nemesis", "pause", value, answer)


def late_confirmation(ops: Ops, host: str, since: int, until: int) -> None:
    """The last `ok` of the nemesis before `since` arrives only at `until`, or just before its next op."""
    steps = [op for op in ops if op["process"] == "nemesis"]
    for ok in [op for op in steps if op["type"] == "ok" and op["time"] <= since][-1:]:
        time = min([until, *(op["time"] - 1 for op in steps[steps.index(ok) + 1 :])])
        if time > ok["time"]:
            ops.remove(ok)
            insert(ops, time, "nemesis", ok["f"], ok["value"], "ok")


UNCERTAINTIES: tuple[Callable[[Ops, str, int, int], None], ...] = (
    late_wakeup,
    suspension,
    cpu_wait,
    clock_error,
    unverified_pause,
    late_confirmation,
)


def verdict_of(ops: Ops, path: Path) -> Verdict:
    RandomHistory(tuple(op | {"index": index} for index, op in enumerate(ops))).write(path)
    return check(path)


def outcomes(histories: Iterable[tuple[str, Ops]], folder: Path, salt: str = "") -> Iterator[tuple[str, str]]:
    """Yields a description and an outcome for each uncertainty, added around the violation of each failed history."""
    path = folder / "history.jsonl"
    for name, ops in histories:
        try:
            before = verdict_of(ops, path)
        except HistoryError:
            continue
        # A history that is also inconclusive could never pass, and would test nothing.
        if before.valid is not False or before.inconclusive:
            continue
        rng, worst = random.Random(name + salt), before.worst_first[0]
        servers = [host for host, entry in ops[0]["value"]["ensemble"].items() if entry.get("role") != "service"]
        for add in UNCERTAINTIES:
            since = rng.randint(max(2, (worst.since or worst.time) - SECOND), max(2, worst.time))
            until = min(rng.randint(since, max(since, worst.until or worst.time) + SECOND), ops[-1]["time"] - 1)
            host, changed = rng.choice([one for one in worst.servers if one in servers] or servers), copy.deepcopy(ops)
            if until > since + 10:
                add(changed, host, since, until)
                yield f"{name}: {worst.code}, {add.__name__}{host, since, until}", verdict_of(changed, path).outcome


def generated(seeds: Sequence[int] = (*range(15), *ONCE_PASSED)) -> Iterator[tuple[str, Ops]]:
    return ((f"{kind} {seed}", list(make(seed).ops)) for kind, make in GENERATORS.items() for seed in seeds)


def stored() -> Iterator[tuple[str, Ops]]:
    for path in sorted(
        [*ROOT.glob("tests/histories/bad-*.jsonl"), *ROOT.glob("tests/snapshots/inputs/histories/*.gz")]
    ):
        lines = (gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()).splitlines()
        if len(lines) <= OPS_MAX and lines[-1].endswith(b"}"):
            yield path.name, [json.loads(line) for line in lines]


@pytest.mark.needs_plugins
@pytest.mark.slow
@pytest.mark.parametrize("histories", [generated, stored])
def test_an_uncertainty_never_turns_a_failure_into_a_pass(
    histories: Callable[[], Iterable[tuple[str, Ops]]], tmp_path: Path
) -> None:
    results = dict(outcomes(histories(), tmp_path))
    assert [case for case, outcome in results.items() if outcome in ("passed", "warnings")] == []
    assert Counter(results.values())["inconclusive"] >= 5, "the uncertainties must be large enough to matter"


@pytest.mark.needs_plugins
@pytest.mark.parametrize("name", ["replica-with-a-clock-error", "failover-undone-beside-a-failed-step"])
def test_a_history_that_once_passed_thanks_to_an_uncertainty(name: str) -> None:
    assert check(ROOT / f"tests/checker/recorded/{name}.jsonl.gz").valid is not True
