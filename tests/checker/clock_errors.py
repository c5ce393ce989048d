"""Histories whose reports have clock error bounds."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.checker.comparison import verdict_labels
from tests.checker.history_builder import HistoryBuilder, partition

SECOND = 10**9
NANOSECOND_S = 1e-9


def nemesis(
    builder: HistoryBuilder, step: str, at: float, effects: Any = (), fault: str = "f2", type: str = "ok"
) -> None:
    builder.add(
        "nemesis", type, "fault", {"fault": fault, "step": step, "effects": effects, "evidence": {"n1": {}}}, at=at
    )


def report(builder: HistoryBuilder, event: str, at: float, error_s: float = 0, **fields: Any) -> None:
    """`what` is a host and an `f` or a role, such as "n1 started" or "n1 LOOKING"."""
    host, f = event.split()
    values = {"healed": {"faults": ["f0"]}, "ESTABLISHED": {"role": "LEADING", "epoch": 1, "established": True}}
    value = values.get(f, {"role": f} if f.isupper() else {})
    builder.add(host, "info", "state" if f.isupper() else f, value, at=at, time_error=round(error_s * SECOND), **fields)


def split(one: str = "n1 n2 n3", other: str = "n4 n5") -> HistoryBuilder:
    """A partition from second 10 to 20 that every server ignores.  n5 leads, and n6 is an observer."""
    builder = HistoryBuilder(6)
    builder.ops[0].value["ensemble"]["n6"]["role"] = "observer"
    builder.elect("n5", epoch=1, at=0.5)
    nemesis(builder, "start", 10, partition(one, other), fault="f1")
    nemesis(builder, "stop", 20, fault="f1", type="invoke")
    builder.end(at=200)
    return builder


def assert_spans(builder: HistoryBuilder, folder: Path, window_s: float, leader_s: float) -> None:
    """The servers meet these deadlines, and miss deadlines that are a nanosecond shorter."""
    for less, violated in ((0, False), (NANOSECOND_S, True)):
        builder.ops[0].value["bounds"] = {"convergence_s": window_s - less, "stepping_down_s": leader_s - less}
        verdicts = verdict_labels(builder.check(folder))
        assert (verdicts["convergence"] == "failed", verdicts["stepping-down"] == "failed") == (violated, violated)
