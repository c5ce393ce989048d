"""Turns the `kubelet` ops into a strip below each pod's lane, which `static/health.js` draws."""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from typing import Any

from onethrone.checker.history import Op
from onethrone.harness.report.formatting import US, visible
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.kubernetes.report.tracker import kubelet_ops

_READY = ("check-passes", "pod is ready")
_NOT_READY = ("check-fails", "pod is not ready")
_STOPPING = ("check-unhealthy", "the kubelet is stopping the container")
_WAITING = ("check-starting", "container is not running")
_CONTAINER_STATES = {"stopped": _WAITING, "exited": _WAITING, "started": None}
EVENTS_MAX = 6
"""How many events the tooltip of one period lists."""


def pod_data(timeline: Timeline) -> dict[str, Any]:
    """Returns the key `health` with a list of periods for each lane, or {} if the run was not on Kubernetes."""
    if not kubelet_ops(timeline):
        return {}
    lanes = [[op for op in kubelet_ops(timeline) if op.value.host == host] for host in timeline.lanes]
    return {"health": [_periods(ops, timeline.now) for ops in lanes], "pods": True}


def pod_notes(timeline: Timeline) -> list[tuple[int, str]]:
    """Returns a mark for the timeline's row of notes for each kill by a probe, and each exit that no fault caused."""
    notes = []
    for op in kubelet_ops(timeline):
        value = op.value
        if value.event == "killing" and value.probe:
            notes.append((op.time // US, f"{value.probe.name} probe kills {value.host}"))
        elif value.event == "exited" and not value.exit.asked and (value.exit.is_failure or value.reason):
            notes.append((op.time // US, f"{value.host} {value.reason or value.exit.describe()}"))
    # Only the first exit of a crash loop is marked, or there would be no room for any text.
    return [next(repeats) for _, repeats in groupby(notes, key=itemgetter(1))]


def _periods(ops: list[Op], end: int) -> list[dict[str, Any]]:
    """Returns a dict for drawing each state of one pod, from `a` to `b` in microseconds. `end` is in ns."""
    periods: list[dict[str, Any]] = []
    readiness, container = _NOT_READY, None
    for op in ops:
        event = op.value.event
        readiness = {"ready": _READY, "not-ready": _NOT_READY}.get(event, readiness)
        if event in ("killing", "deleted"):
            container = container or _STOPPING
        else:
            container = _CONTAINER_STATES.get(event, container)
        entry, title = container or readiness
        if not periods or periods[-1]["entry"] != entry:
            for previous in periods[-1:]:
                previous["b"] = op.time // US
            span = {"a": op.time // US, "b": end // US}
            periods.append({**span, "entry": entry, "title": title, "passed": entry == _READY[0], "events": []})
        events, text = periods[-1]["events"], visible(op.value.describe())
        if event not in ("ready", "not-ready", "stopped") and text not in events and len(events) < EVENTS_MAX:
            events.append(text)
    return periods
