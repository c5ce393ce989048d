"""Recognizes an outage that a setting asks for, and makes it a warning (checker/rules.md, "Refused promotions").

Some settings prefer an outage to lost writes: they forbid promoting a replica that is too far behind. Only the servers
know how far behind a replica is, so they report each refusal as a `promotion-refused` op. A replica can catch up, so a
refusal *stands* for only a third of the failover deadline, and has to be repeated.

A setting explains an outage if a refusal stands for every eligible replica, from the deadline to the end of the outage:

    no primary   |------------------ deadline |-----------|
    n2 refuses          x   x   x   x   x   x   x   x   x
    n3 refuses            x   x   x   x   x   x   x   x       a warning
    n3 refuses            x   x                               a failure: nothing explains why n3 did not take over

This decides only how severe the finding is. The outage and its deadline stay as they were measured.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from onethrone.checker.analysis import run_stats
from onethrone.checker.facts import cpu
from onethrone.checker.facts.conditions import conditions, expected_majority, leaders
from onethrone.checker.facts.intervals import Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.results import SETTING, Reason, ViolationRecord
from onethrone.checker.model.schema import PromotionRefusedOp
from onethrone.checker.text.plural import join_with_and

OUTAGE_CODES: Final = ("no-leader", "gray-outage")
STANDING_SHARE: Final = 1 / 3
"""The share of the failover deadline for which a refusal stands. A deadline has room for several attempts."""


class RefusedReplica(NamedTuple):
    """One report that `setting` forbids promoting `replica`. `line` is the server's own message."""

    replica: str
    setting: str
    line: str
    op: Op


@derived
def _refusals(table: Table) -> list[RefusedReplica]:
    """Returns the refusals in this group, sorted by time."""
    found = []
    for op in table.record.remarks:
        if op.f == "promotion-refused":
            value = msgspec.convert(op.value, PromotionRefusedOp)
            if value.group == table.group:
                replicas = value.replicas or [str(op.process)]
                found += [RefusedReplica(host, value.setting, value.line, op) for host in replicas]
    return sorted(found, key=lambda refusal: refusal.op.time)


def _eligible(table: Table, hosts: Iterable[str]) -> set[str]:
    """Returns the hosts among these that the configuration allows to lead."""
    ineligible = table.run.replication.ineligible if table.run.replication else ()
    return set(hosts).difference(ineligible, table.run.without_data)


def _stands(table: Table, refusal: Op, until: int, at_most: bool) -> Span:
    """Returns when a refusal stood. `at_most` adds the clock error, and the time up to `until` without a CPU."""
    stands_ns = round(STANDING_SHARE * table.run.convergence_ns)
    if not at_most:
        return refusal.time, refusal.time + stands_ns
    hosts = cpu.with_dependencies(table, frozenset([str(refusal.process)]))
    lost = cpu.shortage(table, hosts, refusal.time, until).lost
    return refusal.earliest, lost.after_gaps(refusal.latest, stands_ns)


def _standing(
    table: Table, hosts: set[str], since: int, until: int, at_most: bool = False
) -> dict[str, RefusedReplica]:
    """Maps each of these hosts that was refused from the deadline of an outage to its end to its last refusal."""
    due_at = min(since + table.run.convergence_ns, until - 1)
    standing = {}
    for host in sorted(hosts):
        own = [one for one in _refusals(table) if one.replica == host and since <= one.op.time < until]
        if not Intervals(_stands(table, one.op, until, at_most) for one in own).gaps(due_at, until):
            standing[host] = own[-1]
    return standing


def _standing_in(table: Table, finding: ViolationRecord, at_most: bool = False) -> dict[str, RefusedReplica]:
    """Returns `_standing` for the eligible servers of a finding, or nothing unless it is about a missing leader."""
    if finding.code not in OUTAGE_CODES or finding.since is None or finding.until is None:
        return {}
    if finding.numbers.keys() & {"leaders", "brief_leaders"}:
        return {}
    return _standing(table, _eligible(table, finding.servers), finding.since, finding.until, at_most)


def explain(table: Table, finding: ViolationRecord) -> bool:
    """Returns True if a setting asks for this outage. The finding then names the setting and quotes the servers."""
    standing = _standing_in(table, finding)
    if not standing:
        return False
    quoted = {refusal.setting: refusal for refusal in reversed(standing.values())}
    settings = join_with_and(sorted(quoted))
    quotes = "; ".join(f"{one.op.process} logged {one.line!r}" for one in quoted.values())
    finding.message += f"; {settings} ruled out {join_with_and(list(standing))} ({quotes})"
    finding.ops = sorted({*finding.ops, *(one.op.index for one in standing.values())})
    if others := _eligible(table, finding.servers) - standing.keys():
        finding.message += f", but that does not explain why {join_with_and(sorted(others))} did not take over"
        return False
    if uncertainty(table, finding):
        return False
    finding.explained_by, finding.setting = SETTING, settings
    finding.advice = f"Relax {settings} only if you prefer lost writes to such an outage"
    return True


def uncertainty(table: Table, finding: ViolationRecord) -> Reason | None:
    """Returns why it is unknown whether the refusals during this outage explain it, or None."""
    refused, eligible = set(_standing_in(table, finding)), _eligible(table, finding.servers)
    is_synchronous = table.run.replication is not None and table.run.replication.synchronous
    if is_synchronous and refused and refused != eligible:
        return Reason("not-reported", "a setting ruled out a replica that may have been the only synchronous standby")
    if refused != eligible and _standing_in(table, finding, at_most=True).keys() == eligible:
        return Reason("uncertain", "a lack of CPU time or a clock error may explain the pauses between the refusals")
    if refused and refused == eligible:
        # An uncertainty may have cut the finding short, and must not hide that the outage outlasted the refusals.
        majorities = expected_majority(table, "sure")
        majority = majorities.at(finding.time)
        whole = majorities.where(lambda one: one and one == majority) & Intervals(run_stats.outages(table))
        for since, until in whole.overlapping(finding.time, finding.time + 1):
            if _standing(table, eligible, since, until).keys() != eligible:
                return Reason("uncertain", "a setting explains only the part of the outage that is certain")
    return None


def refused_replicas(table: Table, since: int, until: int) -> list[str]:
    """Returns the replicas that could otherwise have ended an outage, if all of them were refused, or else []."""
    if not _refusals(table):
        return []
    now = conditions(table, "sure").at(min(since + table.run.convergence_ns, until - 1))
    hosts = _eligible(table, now.majority.hosts if now.majority else now.healthy) - now.hosts("primary")
    return sorted(hosts) if _standing(table, hosts, since, until).keys() == hosts else []


def outages(table: Table) -> Iterator[tuple[Span, list[str]]]:
    """Yields each time without a leader that a setting kept from ending, with the refused replicas.

    No failover need have been due: if a fault made the replicas stale, the checker expects none. The run then heals
    the primary before the deadline, so a short outage counts too, unless one of those replicas took over after all.
    """
    for since, until in run_stats.outages(table):
        hosts = refused_replicas(table, since, until)
        if hosts and (until - since > table.run.convergence_ns or leaders(table).at(until).isdisjoint(hosts)):
            yield (since, until), hosts


def prevented_recovery(table: Table, phase: str) -> bool:
    """Returns True if this is the majority recovery phase, and all replicas were still refused when it ended."""
    ends = [until for _, until, name in table.phases if name == phase == "majority"]
    leaderless = Intervals(run_stats.outages(table))
    return any(refused_replicas(table, since, end) for end in ends for since, _ in leaderless.overlapping(end - 1, end))
