"""Lists every leader change in a history, for the Python API, `onethrone failover`, and incident comparisons."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from heapq import merge

from onethrone.checker.history import Op
from onethrone.harness.report.changes.elections import elections_of
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.chart.connectivity import table_of
from onethrone.harness.report.elections.groups import group_of
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.incident_hooks import IncidentHooks
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.leases.report.failovers import lease_changes


def leader_changes(history: Iterable[Op], incidents: IncidentHooks) -> list[LeaderChange]:
    """Returns the leader changes of all groups by start time, including first elections.

    Raises HistoryError if the history cannot be read.
    """
    by_group: defaultdict[str | None, list[Op]] = defaultdict(list)
    for op in history:
        if isinstance(op.process, str):
            by_group[group_of(op)].append(op)
    if any(op.f == "run" and as_dict(op.value).get("imported") for op in by_group[None][:1]):
        return incidents.imported_leader_changes(merge(*by_group.values(), key=lambda op: op.index))
    shared = by_group.pop(None, [])
    if not by_group:
        return [change.plain() for change in _of_group(shared, None)]
    changes = (
        change.plain()
        for group, own in by_group.items()
        for change in _of_group(list(merge(shared, own, key=lambda op: op.index)), group)
    )
    return sorted(changes, key=lambda change: change.start_s)


def _of_group(ops: list[Op], group: str | None) -> Sequence[LeaderChange]:
    """Returns one group's leader changes: its lease failovers if the run has a lease, or else its elections."""
    timeline = Timeline.of(ops, group)
    if timeline.lease:
        return lease_changes(timeline)
    return elections_of(timeline, table_of(ops, timeline))
