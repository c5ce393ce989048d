"""Decides which findings are the expected impact of a data fault, and not a bug in the system.

A *change* is one modification of a server's data by a fault. A *breach* is a point from which a leader may be missing
writes because of a change, and a *fork* is a breach after which the servers' logs may have diverged
(`checker.facts.forgetting`). Each violation type names a `data_fault_rule`, which says when a change explains it:

    forgotten state   The server's own epochs and votes went back across the change, or after corruption and before
                      the server had caught up.
    second leader     The two quorums may have overlapped only in servers that forgot the epoch, or the leader itself
                      forgot it.
    outdated leader   The leader had not caught up, or a server with corrupt data took part in the election.
    corrupt read      The server's data is corrupt, or an earlier leader's data was.
    outage            There is a fork. Or a member has corrupt data, unless the others are a quorum without any leader.
    refusal           The same as for an outage, or any earlier breach, since a write may depend on a lost write.

A read may miss a write because of a breach, or because its own server forgot the write and has not reported a sync. A
breach counts as a fork if such a write is missing from a final read. Any earlier breach explains a violation of a
custom guarantee. It also explains an inconsistent list, and so does corrupt data on any server, because clients write
back what they have read.

With "forgotten state", the guarantee can still pass. All other impact makes it inconclusive, because a bug could be
hiding behind the fault. A server that refuses its changed data or never rejoins is also listed, and violates nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from onethrone.checker import catalog
from onethrone.checker.facts import values
from onethrone.checker.facts.forgetting.breaches import Breach, breaches, leaders, may_intersect_only_in, settled_at
from onethrone.checker.facts.forgetting.changes import (
    DataChange,
    all_voters,
    as_faults,
    caught_up_at,
    changes,
    first_sync,
    forgotten_epoch,
)
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.leaderships import quorum_at
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.interface import DataFaultRule
from onethrone.checker.model.results import (
    DATA_FAULT,
    NOT_REJOINED,
    REFUSED_DATA,
    VIOLATIONS_MAX,
    Result,
    ViolationRecord,
)
from onethrone.checker.model.schema import Granted


def rule_of(finding: ViolationRecord) -> DataFaultRule | None:
    """Returns the rule by which a data fault can explain this type of finding, or None if no data fault can."""
    kind = catalog.find_type(finding.code)
    return None if kind is None else kind.data_fault_rule


def causes_of(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes that explain a finding. An empty list means that the finding counts.

    Missing writes have their own functions: `causes_of_missing_value` and `causes_of_loss`.
    """
    if not changes(table):
        return []
    if finding.code.startswith(PREFIX):
        return [cause for group in table.groups.values() for cause in _causes_of_breaches(group, finding.time)]
    rule = rule_of(finding)
    return [] if rule is None else _RULES[rule](table.written if table is table.root else table, finding)


@derived
def _events(table: Table) -> dict[int, Op]:
    """Returns the table's events by op index."""
    return {op.index: op for op in table.events}


def _proof(table: Table, finding: ViolationRecord) -> list[Op]:
    """Returns the ops that prove a finding, as far as they are among the table's events."""
    return [_events(table)[index] for index in finding.ops if index in _events(table)]


def _changes_in_effect(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes whose servers may have been running again by the end of a finding."""
    until = finding.until or max([finding.time, *(op.latest for op in _proof(table, finding))])
    return [change for change in changes(table) if change.back <= until]


def _corrupt(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes whose servers may have been running with corrupt data at the time of a finding."""
    return [change for change in _changes_in_effect(table, finding) if finding.time <= change.corrupt_until]


def _causes_of_breaches(table: Table, time: int) -> list[DataChange]:
    """Returns the data changes that may have left a leader without some writes by `time`, in ns."""
    return [cause for breach in breaches(table) if breach.since <= time for cause in breach.causes]


def _forgotten_state(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes on a finding's servers that fall between the ops that prove the finding."""

    def proof_spans(change: DataChange) -> bool:
        until = max(change.cutoff, min(change.corrupt_until, caught_up_at(table, change)))
        begins_before = any(op.earliest <= until or op.index < change.cutoff_index for op in proof)
        return begins_before and any(op.latest >= change.op.earliest or op.index > change.op.index for op in proof)

    proof = _proof(table, finding)
    return [change for change in changes(table) if change.host in finding.servers and proof_spans(change)]


def _second_leader(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes that explain why one epoch was won twice, because servers forgot that epoch."""
    epoch, voters = int(finding.numbers["epoch"]), all_voters(table)
    causes = [
        change
        for change in _changes_in_effect(table, finding)
        if change.host in voters and epoch <= forgotten_epoch(table, change)
    ]
    if len(finding.servers) == 1:
        first = min(op.earliest for op in _proof(table, finding))
        return [change for change in causes if change.host in finding.servers and first <= change.cutoff]
    electors = (_electors(table, host, epoch) for host in finding.servers)
    return causes if causes and may_intersect_only_in(table, causes, *electors) else []


def _electors(table: Table, host: str, epoch: int) -> set[str]:
    """Returns the servers that are known to have elected `host` in `epoch`, including `host` itself."""
    vote = Granted(epoch, table.run.sid(host))
    voters = {str(op.process) for op in table.ops("state", "stored") if op.value.granted == vote}
    voters -= {change.host for change in changes(table)}  # they may vote again
    return voters.union(
        [host], *(leader.supporters for leader in leaders(table) if (leader.host, leader.epoch) == (host, epoch))
    )


def _outdated_leader(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes that explain a leader with an outdated log: its own, or a voter's corruption."""
    behind = [change for change in _changes_in_effect(table, finding) if finding.time <= caught_up_at(table, change)]
    corrupt = _corrupt(table, finding)
    return [
        change
        for change in behind + corrupt
        if change.host == finding.leader or (change in behind and change in corrupt)
    ]


def _corrupt_read(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes that explain a wrong value: corruption on the server, or on an earlier leader."""
    earlier = [breach for breach in breaches(table) if breach.since <= finding.time]
    spread = [cause for breach in earlier for cause in breach.causes if cause.corrupt_until >= breach.since]
    return spread + [
        change for change in _corrupt(table, finding) if change.host in finding.servers or not finding.servers
    ]


def _outage(table: Table, finding: ViolationRecord) -> list[DataChange]:
    """Returns the data changes that explain an outage: those that made logs diverge, or corrupted a member.

    Corrupt members explain nothing if the other members were a quorum and still had no leader at all.
    """
    forks = [fork for fork in _forks(table) if fork.since <= finding.time <= settled_at(table, fork.since)]
    leader = finding.leader if finding.numbers.get("leaders") else None
    members = [change for change in _corrupt(table, finding) if change.host in (leader, *finding.servers)]
    others = set(finding.servers).difference(change.host for change in members)
    others_failed = quorum_at(table, finding.time).is_quorum(others) and not finding.numbers.get("leaders")
    return [cause for fork in forks for cause in fork.causes] + ([] if others_failed else members)


_RULES: dict[DataFaultRule, Callable[[Table, ViolationRecord], list[DataChange]]] = {
    "forgotten state": _forgotten_state,
    "second leader": _second_leader,
    "outdated leader": _outdated_leader,
    "corrupt read": _corrupt_read,
    "outage": _outage,
    "refusal": lambda table, finding: _causes_of_breaches(table, finding.time) + _outage(table, finding),
}


# ---- missing writes --------------------------------------------------------------------------------------------------


def causes_of_missing_value(table: Table, read: Op, value: int) -> list[DataChange]:
    """Returns the data changes that explain why a successful `read` is missing a committed `value`, if any."""
    group, written = table.written, values.of(table).tried[value].time
    missed = [breach for breach in breaches(group) if written <= breach.written_by]
    missed += [fork for fork in _forks(group) if written <= settled_at(group, fork.since)]
    causes = [cause for breach in missed if breach.since <= read.time for cause in breach.causes]
    return _own_loss(group, read, written) + causes


def causes_of_loss(table: Table, read: Op, value: int) -> list[DataChange]:
    """Returns the data changes that explain why a final read is missing a committed value, if any.

    This accepts more causes than `causes_of_missing_value`: if another server may still have the value, the server that
    was read may only have diverged.
    """
    if not changes(table):
        return []
    group, causes, lacking = table.written, causes_of_missing_value(table, read, value), _lacking(table)[value]
    if not (lacking.issuperset(values.read_at_the_end(table)) and quorum_at(group, read.time).is_quorum(lacking)):
        causes += [cause for fork in _forks(group) if fork.since <= read.time for cause in fork.causes]
        for final, written in _oldest_losses(table):
            if final.server == read.server:
                causes += _own_loss(group, final, written)
    return causes


def causes_of_disorder(table: Table, proof: list[Op], written: int) -> list[DataChange]:
    """Returns the data changes that explain why the client ops in `proof` contradict each other, if any.

    `written` is the earliest time at which the data in question was written, in ns.
    """
    time, servers = max(op.time for op in proof), {op.server for op in proof}
    if not changes(table):
        return []
    causes = []
    for group in table.groups.values():
        diverged = [(final, since) for final, since in _oldest_losses(table) if final.server in servers]
        for read, since in [*((op, written) for op in proof), *diverged]:
            causes += _own_loss(group, read, since)
        causes += _causes_of_breaches(group, time) + [
            change for change in changes(group) if written <= change.corrupt_until
        ]
    return [cause for cause in causes if cause.back <= time]


def _own_loss(table: Table, read: Op, written: int) -> list[DataChange]:
    """Returns the data changes by which the server of a `read` may have forgotten a value written at `written` ns.

    A change no longer counts once that server has synced with a leader and its data is no longer corrupt.
    """
    return [
        change
        for change in changes(table)
        if read.server in (None, change.host) and written <= change.cutoff and change.back <= read.time
        if (sync := first_sync(table, change)) is None or read.time <= max(sync.latest, change.corrupt_until)
    ]


@derived
def _lacking(table: Table) -> dict[int, set[str]]:
    """Maps each lost value to the servers whose final read is missing it."""
    servers = defaultdict(set)
    for read, lost in values.losses(table):
        for value in lost:
            servers[value].add(str(read.server))
    return servers


@derived
def _oldest_losses(table: Table) -> list[tuple[Op, int]]:
    """Returns each final read that is missing values, with the time at which the oldest was written, in ns."""
    tried = values.of(table).tried
    return [(read, min(tried[value].time for value in lost)) for read, lost in values.losses(table)]


@derived
def _forks(table: Table) -> list[Breach]:
    """Returns the breaches after which the servers' logs may have diverged, or a final read is missing a write."""
    losses = _oldest_losses(table.root) if table is table.written else []
    return [
        breach
        for breach in breaches(table)
        if breach.is_forked
        or any(breach.since <= read.time and written <= breach.written_by for read, written in losses)
    ]


# ---- the list of a verdict -------------------------------------------------------------------------------------------


def never_rejoined(table: Table) -> list[str]:
    """Returns the voters that never rejoined the group after a fault changed their data.

    The list is empty if `convergence` is not enforced, because the system may then not report its followers.
    """
    changed = [] if "convergence" in table.run.unchecked else table.hosts("changed", FOREVER - 1)
    return [host for host in table.hosts("recovering", FOREVER - 1) if host in changed and host in all_voters(table)]


def listed(table: Table, results: Iterable[Result]) -> list[ViolationRecord]:
    """Returns all impact of data faults in a run, sorted by time, with at most `VIOLATIONS_MAX` entries per code."""
    by_code = defaultdict(list)
    explained = [finding for result in results for finding in result.fault_impact]
    for impact in [*explained, *_refusals(table)]:
        by_code[impact.code].append(impact)
    kept = [impact for same_code in by_code.values() for impact in same_code[:VIOLATIONS_MAX]]
    return sorted(kept, key=lambda impact: impact.time)


def _refusals(table: Table) -> Iterator[ViolationRecord]:
    """Yields an impact entry for each server that refused to run with its changed data, or never rejoined."""
    next_change_at: dict[str, int] = {}
    for change in reversed([change for change in changes(table) if change.op.f != "repaired"]):
        host, repair, until = change.host, change.repair, next_change_at.get(change.host, FOREVER)
        next_change_at[host] = change.op.time
        if report := repair or next(_exits(table, change, min(until, table.shutdown_at)), None):
            what = "did not rejoin with" if repair and repair.value.why == "absent" else "exited because of"
            after = ", so the original data was restored" if repair else ""
            yield _impact(REFUSED_DATA, f"{host} {what} its modified data{after}", change, report)
        is_away = until == FOREVER and any(host in never_rejoined(group) for group in table.groups.values())
        if is_away and change.back < FOREVER:  # a run that ended early may never have restarted the server
            yield _impact(NOT_REJOINED, f"{host} never rejoined after its data was modified", change, change.op)


def _exits(table: Table, change: DataChange, until: int) -> Iterator[Op]:
    """Yields the `stopped` ops in which a server exited by itself, probably over its changed data, before `until`."""
    for op in table.by_host("stopped")[change.host]:
        if change.back <= op.latest < until and not op.value.asked and not op.value.is_sigkill:
            suspect = (group.when("suspect", of=change.host).may for group in table.groups.values())
            if op.time not in table.when("down", of=change.host).sure and any(op.time in times for times in suspect):
                yield op


def _impact(code: str, text: str, cause: DataChange, op: Op) -> ViolationRecord:
    """Builds an impact entry with this code and text, which `op` proves and the data change `cause` explains."""
    message, faults = f"{text} (op {op.index})", as_faults([cause])
    return ViolationRecord(
        "convergence", message, [op.index], [cause.host], faults, op.time, code=code, explained_by=DATA_FAULT
    )
