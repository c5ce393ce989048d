"""Finds the times when a data fault may have left a leader without some writes. We call that a `Breach`.

A breach begins in one of three ways:

1.  A server may have voted before it had caught up, and the new leader's quorum may share only such servers with an
    earlier quorum. A leader that is merely re-elected loses nothing. If reports are missing, there may have been such
    an election at any time.
2.  A server may have supported a deposed leader again, because it forgot that it had elected the successor.
3.  A server with corrupt data is leader.

A breach is *forked* if the servers' logs may have diverged: a deposed leader was supported again, or the new epoch is
lower than a forgotten one. That also endangers later writes, until all voters have been through a calm period
(`checker.facts.forgetting.changes`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import combinations
from typing import NamedTuple

from onethrone.checker.facts.forgetting.changes import (
    REPORT_LAG_NS,
    DataChange,
    all_voters,
    calm_end,
    caught_up_at,
    changes,
    first_sync,
    forgotten_epoch,
    has_all_reports,
)
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.leaderships import hosts_of, leaderships, quorum_at
from onethrone.checker.facts.servers import is_same_process
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op

SEARCH_MAX = 12
"""Maximum number of voters for which every split into two sides is tried, under a hierarchical quorum."""


class Breach(NamedTuple):
    """From `since` on, a leader may lack the writes that were invoked by `written_by`.  Times are in ns."""

    since: int
    written_by: int
    causes: list[DataChange]
    is_forked: bool = False


class PossibleLeader(NamedTuple):
    """A server that may have been established from the report `op` to the time `until`, in ns."""

    host: str
    epoch: int | None
    op: Op
    until: int
    supporters: set[str]
    """The servers that certainly elected this leader. An ack that is ahead of the leader came too late to count."""


@derived
def leaders(table: Table) -> list[PossibleLeader]:
    """Returns every leadership that may have been established, in the order of their starts."""
    found = []
    for host, reports, ended_by, epoch in leaderships(table):
        supporters: set[str] = set()
        for op in reports:
            if proof := op.value.evidence:
                sids = [sid for sid, pair in proof.acked_histories().items() if pair <= proof.own and min(pair) >= 0]
                supporters = hosts_of(table, sids) or supporters
            if op.value.established or op.value.may_be_established:
                found.append(
                    PossibleLeader(host, epoch, op, ended_by.latest if ended_by else FOREVER, supporters | {host})
                )
                break
    return sorted(found, key=lambda leader: leader.op.earliest)


@derived
def breaches(table: Table) -> list[Breach]:
    """Returns all cases in which a data fault may have left a leader of this group without some writes."""
    of_voters = [change for change in changes(table) if change.host in all_voters(table)]
    if not of_voters:
        return []
    rules = (_unsafe_elections, _deposed_leaders, _corrupt_leaders)
    return [breach for rule in rules for breach in rule(table, of_voters)]


@derived
def settled_at(table: Table, since: int) -> int:
    """Returns when a divergence of the servers' logs that began at `since` was certainly resolved, in ns."""
    return calm_end(table, tuple(table.hosts("voter", FOREVER - 1)), since)


def may_intersect_only_in(
    table: Table, causes: Iterable[DataChange], one: Collection[str], other: Collection[str]
) -> bool:
    """Returns True if two quorums can exist whose only common servers are those that lost data in `causes`.

    The first quorum must contain the hosts `one`, and the second the hosts `other`.
    """
    forgetful, voters, quorum = {change.host for change in causes}, all_voters(table), quorum_at(table, 0)
    first, second = (voters.intersection(side) | forgetful for side in (one, other))
    free = sorted(voters - first - second)
    if not forgetful or first & second != forgetful:
        return False
    if table.ops("reconfigure") or (quorum.groups and len(free) > SEARCH_MAX):
        return True
    for size in range(len(free) + 1):
        # For a plain majority only the size matters, so one split of each size is enough.
        parts: Iterable[tuple[str, ...]] = combinations(free, size) if quorum.groups else [tuple(free[:size])]
        for part in parts:
            if quorum.is_quorum(first.union(part)) and quorum.is_quorum(second | set(free).difference(part)):
                return True
    return False


def _unsafe_elections(table: Table, of_voters: list[DataChange]) -> Iterator[Breach]:
    """Yields a breach for each election that may have depended on votes from servers that had lost data."""
    for previous, leader in zip([None, *leaders(table)], leaders(table), strict=False):
        if previous is None or not _was_elected_again(table, previous, leader):
            behind = [change for change in of_voters if _may_have_voted_behind(table, change, leader)]
            yield from _election(table, leader.op.earliest, behind, leader.supporters, leader.epoch)
    if has_all_reports(table) and leaders(table):
        return
    # An election may have gone unreported, so assume one whenever a server returned with changed data.
    for time in [change.back for change in of_voters]:
        behind = [change for change in of_voters if change.back <= time <= caught_up_at(table, change)]
        yield from _election(table, time, behind, (), None)


def _was_elected_again(table: Table, previous: PossibleLeader, leader: PossibleLeader) -> bool:
    """Returns True if `leader` is the same process as `previous`, and no other server can have led in between."""
    is_next = previous.epoch is not None and leader.epoch in (previous.epoch, previous.epoch + 1)
    saw_all = has_all_reports(table) and table.run.complete_reports is not False
    return (is_next or saw_all) and is_same_process(table, previous.op, leader.op)


def _may_have_voted_behind(table: Table, change: DataChange, leader: PossibleLeader) -> bool:
    """Returns True if a server may have voted for `leader` after losing its data, and before catching up again.

    This allows for a follower that reports being in sync slightly before its leader reports the election.
    """
    sync = first_sync(table, change)
    lag_ns = REPORT_LAG_NS if sync and leader.epoch is not None and sync.value.epoch == leader.epoch else 0
    return change.back <= leader.op.latest and leader.op.earliest <= caught_up_at(table, change) + lag_ns


def _election(
    table: Table, time: int, behind: list[DataChange], supporters: Collection[str], epoch: int | None
) -> Iterator[Breach]:
    """Yields the breach that an election at `time` may have caused, if enough voters were `behind` after losing data.

    The older a write is, the more servers may have forgotten it. The breach covers the newest writes that enough
    servers have forgotten.
    """
    newest_first = sorted(behind, key=lambda change: -change.cutoff)
    for count, last in enumerate(newest_first, 1):
        causes = newest_first[:count]
        if may_intersect_only_in(table, causes, (), supporters):
            went_back = epoch is not None and any(epoch < forgotten_epoch(table, cause) for cause in causes)
            yield Breach(time, last.cutoff, causes, went_back)
            return


def _deposed_leaders(table: Table, of_voters: list[DataChange]) -> Iterator[Breach]:
    """Yields a breach for each deposed leader that servers may have supported after forgetting its successor."""
    for old in leaders(table):
        forgetful = [
            one for one in of_voters if one.back <= old.until and (old.epoch or 0) <= forgotten_epoch(table, one)
        ]
        if not forgetful:
            continue
        for new in leaders(table):
            causes = [change for change in forgetful if _may_have_replaced(table, new, old, change)]
            if causes and may_intersect_only_in(table, causes, [old.host], new.supporters):
                since = max(old.op.earliest, min(cause.back for cause in causes))
                yield Breach(since, max(cause.cutoff for cause in causes), causes, is_forked=True)
                break


def _may_have_replaced(table: Table, new: PossibleLeader, old: PossibleLeader, change: DataChange) -> bool:
    """Returns True if `new` may have replaced `old` as leader in an election that `change` made a server forget."""
    if old.epoch is None or new.epoch is None:
        is_between = old.op.earliest <= new.op.latest and new.op.earliest <= change.cutoff + REPORT_LAG_NS
    else:
        is_between = old.epoch <= new.epoch <= forgotten_epoch(table, change)
    return is_between and not is_same_process(table, old.op, new.op)


def _corrupt_leaders(table: Table, of_voters: list[DataChange]) -> Iterator[Breach]:
    """Yields a breach for each server that was leader while its data may have been corrupt."""
    for change in of_voters:
        starts = [one.op.earliest for one in leaders(table) if one.host == change.host and one.until >= change.back]
        if starts and starts[0] <= change.corrupt_until:
            yield Breach(max(starts[0], change.back), change.cutoff, [change])
