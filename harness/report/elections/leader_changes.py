"""Every change of leader in a history, for the Python API, `failover`, and the comparison with an incident."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from heapq import merge

from onethrone.checker.history import Op
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.changes.elections import elections_of
from onethrone.harness.report.changes.incident import of_ops
from onethrone.harness.report.changes.incident_file import Gap
from onethrone.harness.report.changes.lease_failovers import lease_changes
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.elections.groups import group_of
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.timeline.connectivity import table_of


def leader_changes(history: Iterable[Op]) -> list[LeaderChange]:
    """The changes of all groups, by their start, beginning with the first election.  Raises HistoryError."""
    by_group: defaultdict[str | None, list[Op]] = defaultdict(list)
    for op in history:
        if isinstance(op.process, str):
            by_group[group_of(op)].append(op)
    if any(op.f == "run" and as_dict(op.value).get("imported") for op in by_group[None][:1]):
        incident = of_ops(merge(*by_group.values(), key=lambda op: op.index))
        return [one.plain() for one in incident.changes if not (isinstance(one, Gap) and one.is_same_leadership)]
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
    timeline = Timeline.of(ops, group)
    if timeline.lease:
        return lease_changes(timeline)
    return elections_of(timeline, table_of(ops, timeline))
