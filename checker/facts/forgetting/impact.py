"""Decides which findings are the damage that a data fault did.  Each type names its `data_fault_rule`:

    forgotten state   a server's own epochs and votes may fall across the change; after corruption, until it catches up
    second leader     the two quorums may have met only in servers that forgot the epoch, or the leader itself forgot it
    outdated leader   the leader had not caught up, or corrupt data took part in the election
    corrupt read      the server's data is corrupt, or a leader's was
    outage            there is a fork; or a member is corrupt, unless the others are a quorum without any leader
    refusal           the same, or any earlier breach: a write may depend on a lost one

A read may miss a write because of a breach, or because its own server forgot the write and has not reported a sync.  A
breach after which a final read lacks such a write counts as forked.  A custom promise is excused after any breach.
So is a list, and also while any server is corrupt, since clients write back what they have read.

The first rule leaves a promise valid.  All other damage makes it unknown, since a bug could hide behind it.  It is also
damage, and breaks nothing, if a server refuses its changed data or never rejoins.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from onethrone.checker import catalog
from onethrone.checker.facts import values
from onethrone.checker.facts.forgetting.breaches import Breach, breaches, leaders, may_meet_only_in, settled_at
from onethrone.checker.facts.forgetting.changes import (
    Change,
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
from onethrone.checker.impact import NOT_REJOINED, REFUSED_DATA
from onethrone.checker.interface import DataFaultRule
from onethrone.checker.results import DATA_FAULT, VIOLATIONS_MAX, Result, Violation
from onethrone.checker.schema import Granted


def rule_of(finding: Violation) -> DataFaultRule | None:
    """Returns the rule that can explain a finding, if there is one."""
    kind = catalog.violation_types().get(finding.code)
    return None if kind is None else kind.data_fault_rule


def causes_of(table: Table, finding: Violation) -> list[Change]:
    """Returns the changes that explain a finding, other than a missing write; none if it counts."""
    if not changes(table):
        return []
    if finding.code.startswith(PREFIX):
        return [cause for group in table.groups.values() for cause in _of_breaches(group, finding.time)]
    rule = rule_of(finding)
    return [] if rule is None else _RULES[rule](table.written if table is table.root else table, finding)


@derived
def _events(table: Table) -> dict[int, Op]:
    return {op.index: op for op in table.events}


def _proof(table: Table, finding: Violation) -> list[Op]:
    return [_events(table)[index] for index in finding.ops if index in _events(table)]


def _acting(table: Table, finding: Violation) -> list[Change]:
    """The changes whose servers may have been back by the end of a finding."""
    until = finding.until or max([finding.time, *(op.latest for op in _proof(table, finding))])
    return [change for change in changes(table) if change.back <= until]


def _corrupt(table: Table, finding: Violation) -> list[Change]:
    return [change for change in _acting(table, finding) if finding.time <= change.corrupt_until]


def _of_breaches(table: Table, time: int) -> list[Change]:
    return [cause for breach in breaches(table) if breach.since <= time for cause in breach.causes]


def _forgotten_state(table: Table, finding: Violation) -> list[Change]:
    def spans_it(change: Change) -> bool:
        until = max(change.cut, min(change.corrupt_until, caught_up_at(table, change)))
        begins_before = any(op.earliest <= until or op.index < change.cut_index for op in proof)
        return begins_before and any(op.latest >= change.op.earliest or op.index > change.op.index for op in proof)

    proof = _proof(table, finding)
    return [change for change in changes(table) if change.host in finding.servers and spans_it(change)]


def _second_leader(table: Table, finding: Violation) -> list[Change]:
    epoch, voters = int(finding.numbers["epoch"]), all_voters(table)
    causes = [one for one in _acting(table, finding) if one.host in voters and epoch <= forgotten_epoch(table, one)]
    if len(finding.servers) == 1:
        first = min(op.earliest for op in _proof(table, finding))
        return [change for change in causes if change.host in finding.servers and first <= change.cut]
    electors = (_electors(table, host, epoch) for host in finding.servers)
    return causes if causes and may_meet_only_in(table, causes, *electors) else []


def _electors(table: Table, host: str, epoch: int) -> set[str]:
    vote = Granted(epoch, table.run.sid(host))
    voters = {str(op.process) for op in table.ops("state", "stored") if op.value.granted == vote}
    voters -= {change.host for change in changes(table)}  # they may vote again
    return voters.union([host], *(one.supporters for one in leaders(table) if (one.host, one.epoch) == (host, epoch)))


def _outdated_leader(table: Table, finding: Violation) -> list[Change]:
    behind = [change for change in _acting(table, finding) if finding.time <= caught_up_at(table, change)]
    corrupt = _corrupt(table, finding)
    return [one for one in behind + corrupt if one.host == finding.leader or (one in behind and one in corrupt)]


def _corrupt_read(table: Table, finding: Violation) -> list[Change]:
    earlier = [breach for breach in breaches(table) if breach.since <= finding.time]
    spread = [cause for breach in earlier for cause in breach.causes if cause.corrupt_until >= breach.since]
    return spread + [one for one in _corrupt(table, finding) if one.host in finding.servers or not finding.servers]


def _outage(table: Table, finding: Violation) -> list[Change]:
    forks = [fork for fork in _forks(table) if fork.since <= finding.time <= settled_at(table, fork.since)]
    members = [change for change in _corrupt(table, finding) if change.host in finding.servers]
    others = set(finding.servers).difference(change.host for change in members)
    others_failed = quorum_at(table, finding.time).is_quorum(others) and not finding.numbers.get("leaders")
    return [cause for fork in forks for cause in fork.causes] + ([] if others_failed else members)


_RULES: dict[DataFaultRule, Callable[[Table, Violation], list[Change]]] = {
    "forgotten state": _forgotten_state,
    "second leader": _second_leader,
    "outdated leader": _outdated_leader,
    "corrupt read": _corrupt_read,
    "outage": _outage,
    "refusal": lambda table, finding: _of_breaches(table, finding.time) + _outage(table, finding),
}


# ---- missing writes --------------------------------------------------------------------------------------------------


def causes_of_miss(table: Table, read: Op, value: int) -> list[Change]:
    """Returns the changes that explain why the `ok` of a read lacks a committed value; none if that counts."""
    group, written = table.written, values.of(table).tried[value].time
    missed = [breach for breach in breaches(group) if written <= breach.written_by]
    missed += [fork for fork in _forks(group) if written <= settled_at(group, fork.since)]
    causes = [cause for breach in missed if breach.since <= read.time for cause in breach.causes]
    return _own_loss(group, read, written) + causes


def causes_of_loss(table: Table, read: Op, value: int) -> list[Change]:
    """The same for a final read.  If another server may still have the value, a replica may only have diverged."""
    if not changes(table):
        return []
    group, causes, lacking = table.written, causes_of_miss(table, read, value), _lacking(table)[value]
    if not (lacking.issuperset(values.read_at_the_end(table)) and quorum_at(group, read.time).is_quorum(lacking)):
        causes += [cause for fork in _forks(group) if fork.since <= read.time for cause in fork.causes]
        for final, written in _oldest_losses(table):
            causes += _own_loss(group, final, written) if final.server == read.server else []
    return causes


def causes_of_disorder(table: Table, proof: list[Op], written: int) -> list[Change]:
    """Returns the changes that explain why clients' ops contradict each other, about data written from this time on."""
    causes, time, servers = [], max(op.time for op in proof), {op.server for op in proof}
    for group in table.groups.values() if changes(table) else ():
        diverged = [(final, since) for final, since in _oldest_losses(table) if final.server in servers]
        for read, since in [*((op, written) for op in proof), *diverged]:
            causes += _own_loss(group, read, since)
        causes += _of_breaches(group, time) + [one for one in changes(group) if written <= one.corrupt_until]
    return [cause for cause in causes if cause.back <= time]


def _own_loss(table: Table, read: Op, written: int) -> list[Change]:
    return [
        change
        for change in changes(table)
        if read.server in (None, change.host) and written <= change.cut and change.back <= read.time
        if (sync := first_sync(table, change)) is None or read.time <= max(sync.latest, change.corrupt_until)
    ]


@derived
def _lacking(table: Table) -> dict[int, set[str]]:
    servers = defaultdict(set)
    for read, lost in values.losses(table):
        for value in lost:
            servers[value].add(str(read.server))
    return servers


@derived
def _oldest_losses(table: Table) -> list[tuple[Op, int]]:
    """Each final read that lacks values, and when the first of them was written, in ns."""
    tried = values.of(table).tried
    return [(read, min(tried[value].time for value in lost)) for read, lost in values.losses(table)]


@derived
def _forks(table: Table) -> list[Breach]:
    losses = _oldest_losses(table.root) if table is table.written else []
    return [
        breach
        for breach in breaches(table)
        if breach.is_forked
        or any(breach.since <= read.time and written <= breach.written_by for read, written in losses)
    ]


# ---- the list of a verdict -------------------------------------------------------------------------------------------


def never_rejoined(table: Table) -> list[str]:
    """Returns the servers that stayed away from a group with changed data, if the system reports its followers."""
    changed = [] if "convergence" in table.run.unchecked else table.hosts("changed", FOREVER - 1)
    return [host for host in table.hosts("recovering", FOREVER - 1) if host in changed and host in all_voters(table)]


def listed(table: Table, results: Iterable[Result]) -> list[Violation]:
    """Returns all damage of a run by time, at most `VIOLATIONS_MAX` of each code."""
    by_code = defaultdict(list)
    for impact in [*(one for result in results for one in result.fault_impact), *_refusals(table)]:
        by_code[impact.code].append(impact)
    return sorted((one for same in by_code.values() for one in same[:VIOLATIONS_MAX]), key=lambda one: one.time)


def _refusals(table: Table) -> Iterator[Violation]:
    next_change_at: dict[str, int] = {}
    for change in reversed([change for change in changes(table) if change.op.f != "repaired"]):
        host, repair, until = change.host, change.repair, next_change_at.get(change.host, FOREVER)
        next_change_at[host] = change.op.time
        if report := repair or next(_exits(table, change, min(until, table.shutdown_at)), None):
            what = "did not rejoin with" if repair and repair.value.why == "absent" else "exited because of"
            after = ", so the original data was restored" if repair else ""
            yield _impact(REFUSED_DATA, f"{host} {what} its modified data{after}", change, report)
        is_away = until == FOREVER and any(host in never_rejoined(group) for group in table.groups.values())
        if is_away and change.back < FOREVER:  # a run that was cut off may never have let it try
            yield _impact(NOT_REJOINED, f"{host} never rejoined after its data was modified", change, change.op)


def _exits(table: Table, change: Change, until: int) -> Iterator[Op]:
    for op in table.by_host("stopped")[change.host]:
        if change.back <= op.latest < until and not op.value.asked and not op.value.is_sigkill:
            suspect = (group.when("suspect", of=change.host).may for group in table.groups.values())
            if op.time not in table.when("down", of=change.host).sure and any(op.time in times for times in suspect):
                yield op


def _impact(code: str, text: str, cause: Change, op: Op) -> Violation:
    message, faults = f"{text} (op {op.index})", as_faults([cause])
    return Violation(
        "convergence", message, [op.index], [cause.host], faults, op.time, code=code, explained_by=DATA_FAULT
    )
