"""Lists every leader change in a history, for the Python API and for plug-ins."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from heapq import merge
from typing import Protocol

from onethrone.checker.history import Op
from onethrone.checker.model.schema import RunOp
from onethrone.extension import ExtensionPoint, Loader
from onethrone.harness.report.changes.elections import elections_of
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.chart.connectivity import table_of
from onethrone.harness.report.elections.groups import group_of
from onethrone.harness.results.timeline.timeline import Timeline

ChangeFinder = Callable[[RunOp, Sequence[Op]], list[LeaderChange] | None]
"""Returns the leader changes among the ops of hosts, the nemesis and the controller. None leaves that to the core."""


# Stands for `onethrone.plugin.Reporting`, which the core may not import.
class _DeclaresChanges(Protocol):
    @property
    def changes(self) -> Loader[ChangeFinder] | None: ...


_REPORT: ExtensionPoint[_DeclaresChanges] = ExtensionPoint("report")


def leader_changes(history: Iterable[Op]) -> list[LeaderChange]:
    """Returns the leader changes of all groups by start time, including first elections.

    Raises HistoryError if the history cannot be read.
    """
    ops = [op for op in history if isinstance(op.process, str)]
    if run := Timeline.of(ops[:1]).run:
        for declared in _REPORT.of(run.plugins):
            if declared.changes and (changes := declared.changes()(run, ops)) is not None:
                return changes
    return changes_by_group(ops, lambda timeline, own: elections_of(timeline, table_of(own, timeline)))


def changes_by_group(
    ops: Iterable[Op], find: Callable[[Timeline, list[Op]], Sequence[LeaderChange]]
) -> list[LeaderChange]:
    """Calls `find` with the timeline and the ops of each group, and returns all changes by start time."""
    by_group: defaultdict[str | None, list[Op]] = defaultdict(list)
    for op in ops:
        by_group[group_of(op)].append(op)
    shared = by_group.pop(None, [])
    if not by_group:
        return [change.plain() for change in find(Timeline.of(shared), shared)]
    changes = []
    for group, own in by_group.items():
        of_group = list(merge(shared, own, key=lambda op: op.index))
        changes += [change.plain() for change in find(Timeline.of(of_group, group), of_group)]
    return sorted(changes, key=lambda change: change.start_s)
