"""Histories that several test files check."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.guarantees.custom import Violation
from onethrone.checker.history import Op
from onethrone.checker.history.custom import FIRST_PROCESS
from onethrone.checker.verdict import Verdict, check
from tests.checker.history_builder import HistoryBuilder, good, partition


def about(seconds: float) -> Any:
    return pytest.approx(seconds, abs=0.025)


def led(**run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    return builder


def isolated_leader(*, elected_s: float | None = 3.0, steps_down_s: float | None = 2.5, **run: Any) -> HistoryBuilder:
    """The partition is verified at 2.02 s.  The followers follow the new leader 0.05 s after `elected_s`."""
    builder = led(**run)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0)
    if steps_down_s is not None:
        builder.state("n3", at=steps_down_s)
    if elected_s is not None:
        builder.elect("n2", epoch=2, at=elected_s, voters="n1 n2")
    return builder


def with_put(outcome: str = "fail", **run: Any) -> HistoryBuilder:
    builder = good(**run)
    builder.add(FIRST_PROCESS, "invoke", "own:put", "k", at=2.5, server="n2")
    builder.add(FIRST_PROCESS, outcome, "own:put", "k", at=2.6, server="n2", error="no leader")
    return builder


def no_put_fails(ops: Iterable[Op]) -> Iterator[Violation]:
    """Every put
    succeeds.

    More.
    """
    for op in ops:
        if op.custom and op.f == "put" and op.type == "fail":
            yield Violation(f"put {op.value} failed", [op])


def checked(builder: HistoryBuilder, folder: Path, guarantee: Callable[..., Any] = no_put_fails) -> Verdict:
    return check(builder.write(folder / "history.jsonl"), guarantees={"mine": guarantee})


FAST: dict[str, Any] = {
    "speedup": 10,
    "bounds": {"convergence_s": 12, "stepping_down_s": 6, "detection_s": 0.2},
    "fast_bounds": {"convergence_s": 3, "stepping_down_s": 1.5},
}


FAST_LEASE = {"speedup": 4, "fast_bounds": {"convergence_s": 5, "stepping_down_s": 5, "takeover_s": 15}}


def outage(elected_s: float, steps_down_s: float = 0.3) -> HistoryBuilder:
    """The leader is isolated at 2 s.  The others elect a new one, and it steps down, this much later."""
    builder = HistoryBuilder(3, **FAST)
    builder.elect("n3", epoch=1, at=0.5)
    builder.create(1, at=1.9)
    builder.phase("majority", at=1.95)
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=2.0, end=30.0, hosts=["n3"])
    builder.state("n3", at=2 + steps_down_s)
    builder.elect("n2", epoch=2, at=2 + elected_s, voters="n1 n2")
    builder.phase("everyone", at=29.9)
    builder.follow("n3", "n2", 2, at=30.3)
    builder.phase("end", at=32.0)
    for host in builder.hosts:
        builder.read_all(host, [[1, 1]], at=32.1)
    builder.end(at=33.0)
    return builder
