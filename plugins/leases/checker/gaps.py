"""Measures the gaps in which no candidate worked as leader, and has their rules (`checker.deadlines`).

    gap                  |------------------------------------------------------|
    lock-unreachable     |-- the lock service is down --|
    candidate-not-ready                                 |-- backoff --|
    what is left                                                      |---------|

`plugins.leases.checker.access` defines when the lock service is serving, and when a candidate is able, degraded or
ready.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from onethrone.checker.deadlines.interface import Gap, GapRule, instants
from onethrone.checker.facts import dns, sizes
from onethrone.checker.facts.conditions import (
    NOBODY,
)
from onethrone.checker.facts.fact import View
from onethrone.checker.facts.faults import RecordedFault, StepOps
from onethrone.checker.facts.intervals import ALWAYS, FOREVER, NEVER, Intervals, Span, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.model.results import Reason
from onethrone.plugins.leases.checker import lease_stats
from onethrone.plugins.leases.checker.access import (
    access,
    expected_able,
    failover_possible,
    measured_backoffs,
    ready_at,
)
from onethrone.plugins.leases.checker.allowances import assumed_lease, clock_faults
from onethrone.plugins.leases.checker.candidates import lease_of
from onethrone.plugins.leases.checker.exits import collapsed_leaderships
from onethrone.plugins.leases.checker.run_part import candidates_of

STORE = ""
"""Stands for the lock service and its supporting services, in place of a candidate's host."""
GRAY_RIVAL_LEASES = 2
"""The extra time, in leases, to allow while a degraded candidate may win the lease."""
GRAY_RIVAL = Reason("uncertain", "a candidate may have acquired the lease while a fault kept it from working")
TCP_BACKOFF = Reason("uncertain", "a candidate's TCP connection was still in retransmission backoff after a fault")


@dataclass(frozen=True)
class FailoverGap(Gap):
    """A period in which no candidate worked as leader, after the work report `last`."""

    title = "`failover`"
    last: Op = field(compare=False)

    def peers(self, table: Table) -> frozenset[str]:
        """Returns the lock service, and the able candidate that DNS faults delay the least."""
        run, able = table.run, access(table, "sure").at(self.since).able
        choices = [frozenset([host, *(run.voters or candidates_of(run))]) for host in sorted(able)]
        return min(choices, key=lambda hosts: dns.allowances(table, hosts).within(*self.span).length_ns, default=NOBODY)


class LockServiceGap(Gap):
    """A period in which no candidate worked as leader, for checking whether the lock service came back in time."""

    title = "The lock service during a `failover` gap"


def failover_gaps(table: Table) -> Iterator[FailoverGap]:
    """Yields each period without lasting work that is longer than the usual time between two work reports."""
    lease, reports, hosts = lease_of(table), table.ops("act"), frozenset(table.run.ensemble)
    collapsed = collapsed_leaderships(table) & lease_stats.observed(table)
    for since, until in lease_stats.outages(table) | collapsed:
        position = bisect_left(reports, since, key=attrgetter("time"))
        last = reports[max(0, position - 1)]
        next_error_ns = sum(report.time_error or 0 for report in reports[position : position + 1])
        start, end = since - (last.time_error or 0), min(until + next_error_ns, table.shutdown_at)
        if end - start > min(lease.pace_ns, lease.failover_deadline_ns):
            maybe_met = ALWAYS - Intervals(table.when("working").may.gaps(since, until)) - collapsed
            label = "without a working leader"
            yield FailoverGap(hosts, start, end, lease.failover_deadline_ns, last, label=label, maybe_met=maybe_met)


def lock_service_gap(table: Table, gap: Gap) -> LockServiceGap:
    """Returns a failover gap with the lock service's own deadline, which is at least a boot plus an election."""
    deadline_ns = max(gap.deadline_ns, table.run.boot_deadline_ns + table.run.convergence_ns)
    return LockServiceGap(gap.hosts, *gap.span, deadline_ns)


@derived
def _store_is_due(table: Table) -> Intervals:
    """Returns when the lock service was not serving any candidate, although the verified faults allowed it to."""
    return expected_able(table).where() - failover_possible(table, "sure") - table.when("unanswered").may


def _hit_by(table: Table, fault: RecordedFault) -> frozenset[str]:
    """Returns the candidates whose use of the lock service a fault affects, and `STORE` if it affects that service.

    Without a lock service, the candidates take its place.
    """
    effects = sizes.large_effects(table, fault)
    if fault.had_no_effect or (fault.effects and not effects):
        return NOBODY
    if not (effects and table.run.voters):
        return frozenset([STORE])
    candidates = frozenset(candidates_of(table.run))
    hit: set[str] = set()
    for fact in effects:
        ends = candidates & {fact.host, fact.peer}
        if len(ends) < 2:  # a link between two candidates plays no part in acquiring the lease
            hit |= ends or {STORE}
    return frozenset(hit)


@derived
def _steps(table: Table, faults: View, target: str) -> list[StepOps]:
    """Returns each start, change or stop of a fault that is not minor, and affects a candidate or `STORE`."""
    return [
        step
        for fault in table.faults
        if target in _hit_by(table, fault)
        for step in fault.steps
        if faults == "may" or (fault.started and step.outcome == "ok")
    ]


def _instants_of(steps: Iterable[StepOps]) -> Intervals:
    return instants(op.time for step in steps for op in step if op is not None)


@derived
def _restarts(table: Table, faults: View, holder: str) -> Intervals:
    """Returns the instants at which a failover from `holder` starts over.

    A fault takes out the holder or changes in the lock service, or that service gets a new leader or majority.
    """
    states = access(table, faults)
    removals = []
    for step in _steps(table, faults, holder):
        before = access(table, "sure").at(step.first.time - 1)
        if holder in before.able | before.gray:
            removals.append(step)
    elections = [since for _, extent in table.rows("leads") for since, _ in extent.recorded]
    majorities = states.map(attrgetter("store")).times if table.run.voters else states.times
    restarts = _instants_of([*removals, *_steps(table, faults, STORE)]) | instants([*elections, *majorities])
    # A step restarts the timer only once for certain, so that a slow `ok` cannot halve a gap.
    return restarts if faults == "may" else restarts - table.when("unanswered").sure


def _periods(table: Table, gap: FailoverGap, faults: View) -> Intervals:
    """Returns the uninterrupted periods since the last work report in which a failover was possible."""
    possible = failover_possible(table, faults).within(gap.last.earliest, gap.until)
    return possible - _restarts(table, faults, str(gap.last.process))


@derived
def _able(table: Table, faults: View, host: str) -> Intervals:
    return access(table, faults).where(lambda now: host in now.able)


def _chances(table: Table, gap: FailoverGap, faults: View) -> list[Span]:
    """Returns each uninterrupted time in which one candidate was able and ready to take over, sorted by start."""
    periods, chances = _periods(table, gap, faults), []
    for host in candidates_of(table.run):
        for since, until in periods & _able(table, faults, host):
            chances.append((ready_at(table, faults, host, since), until))
    return sorted(chance for chance in chances if chance[0] < chance[1])


def _changes(table: Table, gap: FailoverGap, faults: View) -> Intervals:
    """Returns the `_restarts`, and the instants at which a fault takes out the last candidate that had been trying."""
    chances, ends = _chances(table, gap, faults), [-FOREVER]
    for since, until in chances:
        while until > ends[-1]:
            begun_by = max(since, ends[-1])
            ends.append(max(end for start, end in chances if start <= begun_by))
    return _restarts(table, faults, str(gap.last.process)) | instants(end for end in ends[1:] if end < gap.until)


def _lost_turns(table: Table, gap: FailoverGap, faults: View) -> Intervals:
    """Returns the times that set the timer back by one lease, or to zero, at each step of a fault on a candidate.

    They follow the step, so that a step cannot undo a deadline that had already passed.
    """
    steps = (step for host in candidates_of(table.run) for step in _steps(table, faults, host))
    times = {(step.answer or step.first).time if faults == "may" else step.first.time for step in steps}
    lost = NEVER
    for time in sorted(time for time in times if gap.since < time < gap.until):
        counted_ns = time - gap.since - lost.length_ns
        since = lost.after_gaps(time, 0)
        lost |= Intervals([(since, since + min(counted_ns, lease_of(table).duration_ns))])
    return lost


@derived
def _degraded(table: Table, faults: View, host: str) -> Intervals:
    """Returns when a candidate was degraded, even if it was possibly down or isolated as well."""
    return union(access(table, view).where(lambda now: host in now.gray) for view in (faults, "sure"))


def _holder_degraded(table: Table, gap: FailoverGap, faults: View) -> Intervals:
    return _periods(table, gap, faults) & _degraded(table, faults, str(gap.last.process))


def _not_ready(table: Table, gap: FailoverGap, faults: View) -> Intervals:
    return _periods(table, gap, faults) - Intervals(_chances(table, gap, faults))


def _why_not_ready(table: Table, gap: FailoverGap) -> Reason | None:
    return (
        TCP_BACKOFF if any(gap.since in measured_backoffs(table, host) for host in candidates_of(table.run)) else None
    )


def _skew_at_renewal(table: Table, gap: FailoverGap, is_known: bool) -> Intervals:
    renewed_at = gap.last.time
    clocks = clock_faults(table, [str(gap.last.process)], renewed_at - lease_of(table).duration_ns, renewed_at)
    return gap.extra(sum(skew.error_ns(renewed_at) for skew in clocks if skew.is_known == is_known))


def _skew_of_store(table: Table, gap: LockServiceGap) -> Intervals:
    return gap.extra(sum(skew.error_ns(gap.until) for skew in clock_faults(table, [], *gap.span) if skew.is_known))


def _time_for_rival(table: Table, gap: FailoverGap) -> Intervals:
    degraded = union(_degraded(table, "may", host) for host in candidates_of(table.run)).within(*gap.span)
    return degraded.within(gap.since, degraded.after(GRAY_RIVAL_LEASES * lease_of(table).duration_ns))


def _rests_on_guess(table: Table, gap: FailoverGap) -> Intervals:
    lease = lease_of(table)
    # A warning only says how long there was no leader, which is true whatever the real lease duration is.
    return ALWAYS if lease.assumed and not lease.is_deadline_stated and "failover" not in table.run.unchecked else NEVER


RULES = (
    GapRule(
        name="lock-unreachable",
        applies_to=FailoverGap,
        effect="splits",
        label="while no healthy candidate could get the lock",
        when="The lock service has no healthy majority with a leader or has a gray failure, or no healthy candidate "
        "can reach it.",
        allowance=lambda table, gap: gap.outside(failover_possible(table, "sure")),
        uncertainty=lambda table, gap: gap.outside(failover_possible(table, "may")),
    ),
    GapRule(
        name="fault-or-election",
        applies_to=FailoverGap,
        effect="splits",
        label="while the faults changed",
        when="A fault that is not minor takes out the last leader or the last candidate that had been trying, or "
        "starts or ends in the lock service, or that service gets a new leader or majority. Without a lock service, "
        "every such fault counts. After a step's `invoke`, further restarts up to its `ok` are uncertainties.",
        allowance=lambda table, gap: _changes(table, gap, "sure"),
        uncertainty=lambda table, gap: _changes(table, gap, "may"),
    ),
    GapRule(
        name="candidate-disturbed",
        applies_to=FailoverGap,
        effect="subtracts",
        label="in which a disturbed candidate may have held the lease",
        when="Any other fault on a candidate starts or ends, so that candidate may have acquired the lease without "
        "being able to use it. This sets the timer back by up to one lease.",
        allowance=lambda table, gap: _lost_turns(table, gap, "sure"),
        uncertainty=lambda table, gap: _lost_turns(table, gap, "may"),
    ),
    GapRule(
        name="holder-degraded",
        applies_to=FailoverGap,
        effect="splits",
        label="while the last leader was degraded",
        when="The last leader is degraded, so it may keep the lease without working.",
        allowance=lambda table, gap: _holder_degraded(table, gap, "sure"),
        uncertainty=lambda table, gap: _holder_degraded(table, gap, "may"),
    ),
    GapRule(
        name="candidate-not-ready",
        applies_to=FailoverGap,
        effect="splits",
        label="for candidates to boot or retry",
        when="Every healthy candidate is booting or backing off. A boot ends with the first `WANT` or successful "
        "`ready`, or else takes as long as the first leader needed to start working, and at most `boot_s`. A backoff "
        "lasts as long as the partition or the lock service's outage did, up to 2 minutes, and ends with a `WANT`, a "
        "`LEAD` or a restart. A boot of twice that length is an uncertainty. So is a longer TCP backoff that a host "
        "measured, and a restart of a candidate whose last process could have taken over throughout its life.",
        allowance=lambda table, gap: _not_ready(table, gap, "sure"),
        uncertainty=lambda table, gap: _not_ready(table, gap, "may"),
        reason=_why_not_ready,
    ),
    GapRule(
        name="lease-clock",
        applies_to=FailoverGap,
        effect="extends",
        label="for skewed clocks",
        when="The clock of the last leader or of the lock service had gained or lost time at the last work report.",
        allowance=lambda table, gap: _skew_at_renewal(table, gap, is_known=True),
        uncertainty=lambda table, gap: _skew_at_renewal(table, gap, is_known=False),
    ),
    GapRule(
        name="rival-degraded",
        applies_to=FailoverGap,
        effect="subtracts",
        label="for a degraded rival",
        when="Another candidate is degraded, so it may win the lease and then fail to work. At most two leases count.",
        uncertainty=_time_for_rival,
        reason=lambda _table, _gap: GRAY_RIVAL,
    ),
    GapRule(
        name="lease-assumed",
        applies_to=FailoverGap,
        effect="splits",
        label="because the lease's duration is a guess",
        when="Always, if the deadline is enforced but derived from a lease duration that Onethrone only assumed.",
        uncertainty=_rests_on_guess,
        reason=lambda table, _: assumed_lease(lease_of(table)),
    ),
    GapRule(
        name="store-disturbed",
        applies_to=LockServiceGap,
        effect="splits",
        label="while the faults changed",
        when="A verified fault that is not minor starts or ends in the lock service.",
        allowance=lambda table, _: _instants_of(_steps(table, "sure", STORE)),
    ),
    GapRule(
        name="store-not-late",
        applies_to=LockServiceGap,
        effect="subtracts",
        label="while the lock service was not to blame",
        when="The lock service is serving a healthy candidate, or faults keep it from doing so.",
        allowance=lambda table, gap: gap.outside(_store_is_due(table)),
    ),
    GapRule(
        name="store-clock",
        applies_to=LockServiceGap,
        effect="extends",
        label="for skewed clocks",
        when="The lock service's clocks have gained or lost time.",
        allowance=_skew_of_store,
    ),
)
