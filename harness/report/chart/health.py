"""Turns the results of health checks into the strips that `static/health.js` draws below the lanes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from onethrone.harness.report.formatting import US, visible
from onethrone.harness.results.timeline.timeline import HealthChange, Timeline


def health_data(timeline: Timeline, lane_of: Mapping[str, int]) -> dict[str, Any]:
    """Returns the key `health` with a list of periods for each lane, or {} if no host has a health check."""
    if not timeline.health:
        return {}
    end = min(timeline.shutdown, timeline.now)
    return {"health": [_periods(timeline.health.get(host, []), end) for host in lane_of]}


def _periods(changes: Sequence[HealthChange], end: int) -> list[dict[str, Any]]:
    """Returns a dict for drawing each passed or failed health check result, from `a` to `b` in microseconds.

    A result lasts until the next change, and the last result until `end`, in ns.
    """
    ends = [*(change.time for change in changes[1:]), end]
    return [
        {
            "a": time // US,
            "b": max(time, until) // US,
            "passed": health.passed,
            "status": health.status,
            "text": visible(f"The check {health.describe()}"),
        }
        for (time, health), until in zip(changes, ends, strict=False)
        if health.passed is not None
    ]
