"""A long outage, and gray faults to put beside it."""

from __future__ import annotations

from typing import Any

from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder

DEADLINES = {"convergence_s": 9, "stepping_down_s": 4, "detection_s": 1}
DEAF_LEADER = {"kind": "partition", "shape": "deaf", "role": "leader"}


def outage(until: float = 30.0, servers: int = 3, **run: Any) -> HistoryBuilder:
    """The last server leads.  Nobody does from 3 s to `until`, and the run then recovers.  It has no fault yet."""
    builder = HistoryBuilder(servers, **{"bounds": DEADLINES, "known_limits": [], "unjudged": ["durability"]} | run)
    builder.elect(builder.hosts[-1], epoch=1, at=0.5)
    builder.phase("storm", at=1.5)
    for host in builder.hosts:
        builder.state(host, at=3.0)
    builder.elect("n2", epoch=2, at=until)
    builder.phase("majority", at=70.0)
    builder.phase("everyone", at=71.0)
    builder.phase("end", at=72.0)
    builder.end(at=73.0)
    return builder


def deafen(builder: HistoryBuilder, host: str, name: str = "f1", end: float = 29.0, **fields: Any) -> None:
    effects = [{"degraded" if "port" in fields else "drops": {host: [h for h in builder.hosts if h != host]}}]
    builder.fault(name, "partition", effects, 2.0, end, shape="deaf", targets=[host], **fields)


def gray(verdict: Verdict) -> Result:
    return next(result for result in verdict.results if result.name == "gray-failures")
