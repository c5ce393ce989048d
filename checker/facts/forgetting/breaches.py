"""When a data fault may have left a leader without some writes.  Such a `Breach` begins in one of three ways:

1.  A server may have voted before it had caught up, and the new leader's quorum may meet an earlier one only in such
    servers.  A leader that is merely elected again loses nothing.  If reports are missing, any election may have been.
2.  A server may have supported a deposed leader again, because it forgot that it had elected the successor.
3.  A server with corrupt data leads.

A breach is *forked* if the servers' histories may have diverged: under rule 2, or if the new epoch is below a forgotten
one.  That also endangers later writes, until all voters have had a calm (`checker.facts.forgetting.changes`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from itertools import combinations
from typing import NamedTuple

from onethrone.checker.facts.forgetting.changes import (
    REPORT_LAG_NS,
    Change,
    all_voters,
    calm_end,
    caught_up_at,
    changes,
    first_sync,
    forgotten_epoch,
    has_all_reports,
)
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.leaderships import hosts_of, leaderships, quorum_at
from onethrone.checker.facts.servers import is_same_process
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op

SEARCH_MAX = 12
"""Maximum number of voters whose every split is tried, under a hierarchical quorum."""


class Breach(NamedTuple):
    """From `since` on, a leader may lack the writes that were invoked by `written_by`.  Times are in ns."""

    since: int
    written_by: int
    causes: list[Change]
    is_forked: bool = False


class Leader(NamedTuple):
    """A server that may have been established from the report `op` to the time `until`, in ns."""

    host: str
    epoch: int | None
    op: Op
    until: int
    supporters: set[str]
    """The servers that surely elected it.  An ack that is ahead of the leader came too late to count."""


@derived
def leaders(table: Table) -> list[Leader]:
    """Returns the leaders, in the order of their starts."""
    found = []
    for host, reports, ended_by, epoch in leaderships(table):
        supporters: set[str] = set()
        for op in reports:
            if proof := op.value.evidence:
                sids = [sid for sid, pair in proof.acked_histories().items() if pair <= proof.own and min(pair) >= 0]
                supporters = hosts_of(table, sids) or supporters
            if op.value.established or op.value.may_be_established:
                found.append(Leader(host, epoch, op, ended_by.latest if ended_by else FOREVER, supporters | {host}))
                break
    return sorted(found, key=lambda leader: leader.op.earliest)


@derived
def breaches(table: Table) -> list[Breach]:
    """Returns the breaches of a group."""
    of_voters = [change for change in changes(table) if change.host in all_voters(table)]
    rules = (_unsafe_elections, _deposed_leaders, _corrupt_leaders) if of_voters else ()
    return [breach for rule in rules for breach in rule(table, of_voters)]


@derived
def settled_at(table: Table, since: int) -> int:
    """Returns when a fork that began at this time was surely over, in ns."""
    return calm_end(table, tuple(table.hosts("voter", FOREVER - 1)), since)


@derived
def store_losses(table: Table) -> Intervals:
    """Returns when a lease's store may have lost data: because it is volatile, or in a breach."""
    spans = list(table.when("loses-data").may)
    for breach in breaches(table.written):
        until = settled_at(table.written, breach.since) if breach.is_forked else breach.since + table.run.detection_ns
        spans += [(cause.op.time, until) for cause in breach.causes]
    return Intervals(spans)


def may_meet_only_in(table: Table, causes: Iterable[Change], one: Collection[str], other: Collection[str]) -> bool:
    """Whether two quorums can share no servers but the forgetful ones, if they contain `one` and `other`."""
    forgetful, voters, quorum = {change.host for change in causes}, all_voters(table), quorum_at(table, 0)
    first, second = (voters.intersection(side) | forgetful for side in (one, other))
    free = sorted(voters - first - second)
    if not forgetful or first & second != forgetful:
        return False
    if table.ops("reconfigure") or (quorum.groups and len(free) > SEARCH_MAX):
        return True
    return any(
        quorum.is_quorum(first.union(part)) and quorum.is_quorum(second | set(free).difference(part))
        for size in range(len(free) + 1)
        for part in (combinations(free, size) if quorum.groups else [tuple(free[:size])])
    )


def _unsafe_elections(table: Table, of_voters: list[Change]) -> Iterator[Breach]:
    for previous, leader in zip([None, *leaders(table)], leaders(table), strict=False):
        if previous is None or not _was_elected_again(table, previous, leader):
            behind = [change for change in of_voters if _may_have_voted_behind(table, change, leader)]
            yield from _election(table, leader.op.earliest, behind, leader.supporters, leader.epoch)
    for time in [] if has_all_reports(table) and leaders(table) else [change.back for change in of_voters]:
        behind = [change for change in of_voters if change.back <= time <= caught_up_at(table, change)]
        yield from _election(table, time, behind, (), None)


def _was_elected_again(table: Table, previous: Leader, leader: Leader) -> bool:
    is_next = previous.epoch is not None and leader.epoch in (previous.epoch, previous.epoch + 1)
    saw_all = has_all_reports(table) and table.run.complete_reports is not False
    return (is_next or saw_all) and is_same_process(table, previous.op, leader.op)


def _may_have_voted_behind(table: Table, change: Change, leader: Leader) -> bool:
    """A follower may report its sync a little before its leader reports the election."""
    sync = first_sync(table, change)
    lag_ns = REPORT_LAG_NS if sync and leader.epoch is not None and sync.value.epoch == leader.epoch else 0
    return change.back <= leader.op.latest and leader.op.earliest <= caught_up_at(table, change) + lag_ns


def _election(
    table: Table, time: int, behind: list[Change], supporters: Collection[str], epoch: int | None
) -> Iterator[Breach]:
    """The older a write, the more servers may have forgotten it.  Finds the newest for which they are enough."""
    newest_first = sorted(behind, key=lambda change: -change.cut)
    for count, last in enumerate(newest_first, 1):
        if may_meet_only_in(table, causes := newest_first[:count], (), supporters):
            went_back = epoch is not None and any(epoch < forgotten_epoch(table, cause) for cause in causes)
            yield Breach(time, last.cut, causes, went_back)
            return


def _deposed_leaders(table: Table, of_voters: list[Change]) -> Iterator[Breach]:
    for old in leaders(table):
        forgetful = [
            one for one in of_voters if one.back <= old.until and (old.epoch or 0) <= forgotten_epoch(table, one)
        ]
        for new in leaders(table) if forgetful else ():
            causes = [change for change in forgetful if _may_have_replaced(table, new, old, change)]
            if causes and may_meet_only_in(table, causes, [old.host], new.supporters):
                since = max(old.op.earliest, min(cause.back for cause in causes))
                yield Breach(since, max(cause.cut for cause in causes), causes, is_forked=True)
                break


def _may_have_replaced(table: Table, new: Leader, old: Leader, change: Change) -> bool:
    if old.epoch is None or new.epoch is None:
        is_between = old.op.earliest <= new.op.latest and new.op.earliest <= change.cut + REPORT_LAG_NS
    else:
        is_between = old.epoch <= new.epoch <= forgotten_epoch(table, change)
    return is_between and not is_same_process(table, old.op, new.op)


def _corrupt_leaders(table: Table, of_voters: list[Change]) -> Iterator[Breach]:
    for change in of_voters:
        starts = [one.op.earliest for one in leaders(table) if one.host == change.host and one.until >= change.back]
        if starts and starts[0] <= change.corrupt_until:
            yield Breach(max(starts[0], change.back), change.cut, [change])
