"""Every change of leader in a run, as the Python API gives it: the report's elections and takeovers as plain fields."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from heapq import merge

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.results import seconds
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.changes.elections import elections_of
from onethrone.harness.report.changes.losses import NO_EPOCH
from onethrone.harness.report.changes.takeovers import takeovers_of
from onethrone.harness.report.connectivity import connectivity
from onethrone.harness.report.formatting import as_dict
from onethrone.harness.report.groups import group_of
from onethrone.harness.report.incident import of_ops
from onethrone.harness.report.incident_words import reigns


@dataclass(frozen=True)
class Election:
    """A change of leader.  With a lease, a takeover by a candidate.

    Attributes:
        old_leader: The host that led before; None in the first election.
        new_leader: The host that won; None if the run ended without a leader.
        epoch: The winner's epoch or term, or its fencing token; None if the system reports none.
        start_s: When the old leader fell, or last acted, in seconds of the run.
        duration_s: Seconds until a quorum followed the winner, or until it first acted.  Negative if two candidates
            overlapped.  With a lease, the first election has 0.
        cause: Why the old leader fell, such as "killed", "paused" or "cut-off"; empty in the first election.
            Imported logs have causes of their own (docs/report.md).
        fault: The id of the fault to blame, such as "f2"; None if there is none.
        group: The group, in a system that elects many leaders; otherwise None.
    """

    old_leader: str | None
    new_leader: str | None
    epoch: int | None
    start_s: float
    duration_s: float
    cause: str = ""
    fault: str | None = None
    group: str | None = None


def leader_changes(history: Iterable[Op]) -> list[Election]:
    """The elections of all groups, by their start.  Raises HistoryError."""
    by_group: defaultdict[str | None, list[Op]] = defaultdict(list)
    for op in history:
        if isinstance(op.process, str):
            by_group[group_of(op)].append(op)
    if any(op.f == "run" and as_dict(op.value).get("imported") for op in by_group[None][:1]):
        return list(_of_logs(merge(*by_group.values(), key=lambda op: op.index)))
    shared = by_group.pop(None, [])
    if not by_group:
        return list(_changes(shared, None))
    elections = (
        election
        for group, own in by_group.items()
        for election in _changes(list(merge(shared, own, key=lambda op: op.index)), group)
    )
    return sorted(elections, key=lambda election: election.start_s)


def _changes(ops: list[Op], group: str | None) -> Iterator[Election]:
    timeline = Timeline.of(ops, group)
    if timeline.lease:
        yield from _takeovers(timeline)
        return
    _, account = connectivity(map(msgspec.structs.replace, ops), timeline)  # copies, since it parses ops in place
    for election in elections_of(timeline, account):
        loss, winner = election.loss, election.winner
        yield Election(
            loss.leadership.host if loss else None,
            winner.host if winner else None,
            winner.epoch if winner and winner.epoch != NO_EPOCH else None,
            seconds(election.since),
            seconds(election.leaderless_ns),
            loss.cause if loss else "",
            loss.fault.id if loss and loss.fault else None,
            group,
        )


def _of_logs(ops: Iterable[Op]) -> Iterator[Election]:
    for reign in reigns(of_ops(ops)):
        gap, leader, start_s = reign.gap, reign.leader, seconds(reign.since)
        if gap is None or not gap.is_same_leadership:
            new, epoch = (leader.host, leader.epoch) if leader else (None, None)
            old, length_s = (gap.old_leader, seconds(gap.length_ns)) if gap else (None, 0.0)
            yield Election(old, new, epoch, start_s, length_s, gap.cause if gap and old else "", None, reign.group)


def _takeovers(timeline: Timeline) -> Iterator[Election]:
    for first in timeline.lease_leaderships.all[:1]:
        yield Election(None, first.host, first.token, seconds(first.since), 0.0)
    for takeover in takeovers_of(timeline):
        old, new, blame = takeover
        cause, fault = (
            blame.cause.replace("cut off", "cut-off"),
            blame.disruption.fault.id if blame.disruption else None,
        )
        yield Election(old.host, new.host, new.token, seconds(old.until), seconds(takeover.gap_ns), cause, fault)
