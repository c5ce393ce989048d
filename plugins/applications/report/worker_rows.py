"""Gives each worker a row on the timeline, even if no fault hits it, and shows there when writes were waiting."""

from __future__ import annotations

from typing import Any

from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.harness.report.formatting import duration, visible
from onethrone.harness.results.timeline.timeline import Event, TimelineTracker
from onethrone.plugins.applications.checker.downtime import ApplicationSummary
from onethrone.plugins.applications.checker.run_part import applications_of, possible_workers_of
from onethrone.plugins.applications.checker.workers import cluster_hosts, owned_by


def waiting_writes(table: Table, applications: list[ApplicationSummary]) -> list[dict[str, object]]:
    """Returns the periods in which no acknowledged write arrived, from `a` to `b` in microseconds.

    The history does not say which worker handles a write, so each worker's row shows all periods of its application.
    """
    return [
        {
            "a": since // 1000,
            "b": until // 1000,
            "hosts": owned_by(table, applications_of(table.run)[application.name].host),
            "label": f"no write to {visible(application.name)} arrives for {duration(until - since)}",
        }
        for application in applications
        for since, until in application.delivery_gaps
    ]


class WorkerRows(TimelineTracker):
    """Adds a worker's row when it first connects to the cluster."""

    def feed(self, op: Op, fields: dict[str, Any], events: list[Event]) -> None:
        if op.f != "connected" or (run := self.timeline.run) is None:
            return
        if fields.get("host") in possible_workers_of(run) and fields.get("to") in cluster_hosts(run):
            self.timeline.show_service(op, fields["host"])
