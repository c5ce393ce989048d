"""A long outage, and gray faults to put beside it."""

from __future__ import annotations

from typing import Any

from onethrone.checker.results import Result
from onethrone.checker.verdict import Verdict
from tests.checker.story import Story

BOUNDS = {"convergence_s": 9, "stepping_down_s": 4, "detection_s": 1}
DEAF_LEADER = {"kind": "partition", "shape": "deaf", "role": "leader"}


def outage(until: float = 30.0, servers: int = 3, **run: Any) -> Story:
    """The last server leads.  Nobody does from 3 s to `until`, and the run then recovers.  It has no fault yet."""
    story = Story(servers, **{"bounds": BOUNDS, "known_limits": [], "unjudged": ["durability"]} | run)
    story.elect(story.hosts[-1], epoch=1, at=0.5)
    story.phase("storm", at=1.5)
    for host in story.hosts:
        story.state(host, at=3.0)
    story.elect("n2", epoch=2, at=until)
    story.phase("majority", at=70.0)
    story.phase("everyone", at=71.0)
    story.phase("end", at=72.0)
    story.end(at=73.0)
    return story


def deafen(story: Story, host: str, name: str = "f1", end: float = 29.0, **fields: Any) -> None:
    effects = [{"degraded" if "port" in fields else "drops": {host: [h for h in story.hosts if h != host]}}]
    story.fault(name, "partition", effects, 2.0, end, shape="deaf", targets=[host], **fields)


def gray(verdict: Verdict) -> Result:
    return next(result for result in verdict.results if result.name == "gray-failures")
