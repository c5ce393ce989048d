"""Gives each worker a row on the timeline, even if no fault hits it."""

from __future__ import annotations

from typing import Any

from onethrone.checker.history import Op
from onethrone.harness.results.timeline.timeline import Event, TimelineTracker
from onethrone.plugins.applications.checker.run_part import possible_workers_of
from onethrone.plugins.applications.checker.workers import cluster_hosts


class WorkerRows(TimelineTracker):
    """Adds a worker's row when it first connects to the cluster."""

    def feed(self, op: Op, fields: dict[str, Any], events: list[Event]) -> None:
        if op.f != "connected" or (run := self.timeline.run) is None:
            return
        if fields.get("host") in possible_workers_of(run) and fields.get("to") in cluster_hosts(run):
            self.timeline.show_service(op, fields["host"])
