"""Promise `failover`: if a candidate can lead, somebody acts within the bound (docs/checking.md, "failover").

`checker.waits` measures it, in the terms of `checker.leases.access`:

    due     from the first act to our shutdown, while the store serves and an able candidate is ready
    met     when anybody acts, the old holder included

The rules:

1.  The clock starts again with each step of a fault that is not small, and each new leader or majority of the store.
2.  Nothing is due while the last holder is gray, since it may keep the lease without acting.
3.  The bound grows by what the clocks of that holder and the store had gained or lost when they dated its lease.  Wrong
    names add the least allowance of any able candidate.
4.  The mild reading counts every fault that may be active.  It allows two more leases beside a gray rival, which may
    win and fail to act.  It accuses nobody by a bound that follows from an assumed lease.
5.  The harsh reading counts only verified faults.  After each step, the store gets the time to boot and converge, and
    none if it has crashed.  Its waits in one outage, like the candidates', may add up to two bounds and no more.
6.  Somebody must act in the run's last lease, after the last fault, unless faults prevent it.  Otherwise it is unknown.

Example: the bound is 15 s.  The store is down from 10 to 30 s, so clients back off until 50 s, and must act by 65 s.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from operator import attrgetter

from onethrone.checker import account
from onethrone.checker.dns_outages import dns_outage
from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.facts import dns, sizes
from onethrone.checker.facts.candidates import lease_of
from onethrone.checker.facts.fact import Uncertainty, View
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, derived, last_until
from onethrone.checker.findings import Findings
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.leases import figures
from onethrone.checker.leases.access import access, expected, possible, ready_at
from onethrone.checker.leases.allowances import assumed_lease, clock_faults
from onethrone.checker.leases.leaderships import NEVER_MOVED, has_moved
from onethrone.checker.plural import join_with_and
from onethrone.checker.results import Reason, Result, format_duration, seconds
from onethrone.checker.waits import Duty, Wait, measure
from onethrone.checker.wording import Phrases

GRAY_RIVAL_LEASES = 2

GRAY_RIVAL = Reason("uncertain", "a candidate may have acquired the lease while a fault kept it from working")
INTERRUPTED = Reason("uncertain", "faults came so often that no uninterrupted wait exceeded the failover deadline")
NO_STORE = Reason(
    "store-unavailable", "the lock service was unavailable or degraded for longer than any fault explains"
)


def check(table: Table) -> Result:
    """Judges the times in which nobody acted."""
    lease, work_reports, findings = lease_of(table), table.ops("act"), Findings(table, GUARANTEE.name)
    mild: list[Duty] = []
    harsh: list[Duty] = []
    for since, until in figures.outages(table):
        position = bisect_left(work_reports, since, key=attrgetter("time"))
        last = work_reports[max(0, position - 1)]
        next_error_ns = sum(report.time_error or 0 for report in work_reports[position : position + 1])
        widest = (since - (last.time_error or 0), min(until + next_error_ns, table.shutdown_at))
        if widest[1] - widest[0] > min(lease.pace_ns, lease.failover_deadline_ns):
            for span in table.when("working").may.gaps(since, until):
                mild += _mild_duties(table, last, *span)
            harsh += [*_harsh_duties(table, last, *widest), *_duties_of_store(table, since, until)]
    measured = measure(table, mild, harsh)
    for wait in measured.overdue:
        _report_violation(table, findings, wait)
    stats = {
        "deadline_s": seconds(lease.failover_deadline_ns),
        "longest_wait_s": measured.longest_s,
        **figures.stats(table),
    }
    reasons = [*measured.reasons("had no working leader"), *_missing_recovery(table)]
    result = findings.result(stats, reasons, "" if has_moved(table) else NEVER_MOVED)
    for span in (span for span in figures.outages(table) if span[1] - span[0] > lease.failover_deadline_ns):
        faults = dns.causes(table, table.run.ensemble, *span)
        result.dns_outages += dns_outage(
            GUARANTEE.name, FAILOVER_TIMEOUT.code, "no candidate worked as leader", [], faults, span
        )
    return result


# ---- the two readings ------------------------------------------------------------------------------------------------


def _mild_duties(table: Table, last: Op, since: int, until: int) -> Iterator[Duty]:
    """Applies rule 4 to the outage that follows the act `last`.  Times are in ns."""
    lease = lease_of(table)
    for duty in _duties(table, "may", last, since, until):
        rival_ns = GRAY_RIVAL_LEASES * lease.duration_ns if _gray(table, "may", duty.since) else 0
        is_guess = lease.assumed and not lease.is_deadline_stated and duty.until - duty.since > duty.deadline_ns
        uncertainties = [Uncertainty(assumed_lease(lease), ("wait",), duty.since, duty.until)] if is_guess else []
        yield duty._replace(deadline_ns=duty.deadline_ns + rival_ns, uncertainties=uncertainties)


def _harsh_duties(table: Table, last: Op, since: int, until: int) -> Iterator[Duty]:
    """Applies rule 5 to the candidates."""
    duties, deadline_ns = list(_duties(table, "sure", last, since, until)), lease_of(table).failover_deadline_ns
    for duty in duties:
        yield (
            duty._replace(uncertainties=[Uncertainty(GRAY_RIVAL, ("wait",))])
            if _gray(table, "sure", duty.since)
            else duty
        )
    short = Intervals((duty.since, duty.until) for duty in duties if duty.until - duty.since <= deadline_ns)
    between, uncertainties = Intervals(short.gaps(since, until)), [Uncertainty(INTERRUPTED, ("wait",))]
    yield Duty(
        frozenset(table.run.ensemble), since, until, 2 * deadline_ns, paused=between, uncertainties=uncertainties
    )


def _duties_of_store(table: Table, since: int, until: int) -> Iterator[Duty]:
    """Applies rule 5 to the store."""
    run, failover_deadline_ns = table.run, lease_of(table).failover_deadline_ns
    steps, own_ns = _steps(table, "sure").gaps(since, until), run.boot_deadline_ns + run.convergence_ns
    short = Intervals(span for span in steps if span[1] - span[0] <= max(own_ns, failover_deadline_ns)) & _store_is_due(
        table
    )
    between, uncertainties = Intervals(short.gaps(since, until)), [Uncertainty(NO_STORE, ("wait",))]
    yield Duty(
        frozenset(run.ensemble),
        since,
        until,
        2 * max(own_ns, failover_deadline_ns),
        paused=between,
        uncertainties=uncertainties,
    )
    for start, end in steps:
        for _, back_at in _store_is_due(table).within(start, end).spans[-1:]:
            if table.when("crashed", of=frozenset(run.voters)).may.overlapping(start, end):
                yield Duty(frozenset(run.ensemble), start, end, failover_deadline_ns)
            elif end - start > failover_deadline_ns:
                error_ns = sum(one.error_ns(end) for one in clock_faults(table, [], start, end) if one.is_known)
                yield Duty(frozenset(run.ensemble), start, back_at, own_ns + error_ns, uncertainties=uncertainties)


@derived
def _store_is_due(table: Table) -> Intervals:
    return expected(table).where() - possible(table, "sure") - table.when("unanswered").may


def _duties(table: Table, faults: View, last: Op, since: int, until: int) -> Iterator[Duty]:
    """Applies rules 1 to 3."""
    run, lease = table.run, lease_of(table)
    clocks = clock_faults(table, [str(last.process)], last.time - lease.duration_ns, last.time)
    deadline_ns = lease.failover_deadline_ns + sum(
        one.error_ns(last.time) for one in clocks if one.is_known or faults == "may"
    )
    for span in _undisturbed(table, faults).within(since, until):
        for start, end, now in access(table, faults).within(*span):
            ready = min(ready_at(table, faults, host, start) for host in now.able)
            if ready < end and last.process not in _gray(table, faults, start):
                choices = [frozenset([host, *(run.voters or run.candidates)]) for host in sorted(now.able)]
                askers = min(choices, key=lambda hosts: dns.allowances(table, hosts).within(ready, end).length_ns)
                yield Duty(frozenset(run.ensemble), ready, end, deadline_ns, askers=askers)


def _gray(table: Table, faults: View, time: int) -> frozenset[str]:
    """A gray candidate that only may be down or cut off may still be gray."""
    return access(table, faults).at(time).gray | access(table, "sure").at(time).gray


@derived
def _undisturbed(table: Table, faults: View) -> Intervals:
    """When a takeover is possible, with a gap wherever rule 1 starts the clock again."""
    elections = Intervals((since - 1, since) for _, extent in table.rows("leads") for since, _ in extent.recorded)
    return possible(table, faults) - _steps(table, faults) - elections


@derived
def _steps(table: Table, faults: View) -> Intervals:
    """The instant before each op of a fault that is not small."""
    return Intervals(
        (op.time - 1, op.time)
        for fault in table.faults
        if not fault.had_no_effect and (sizes.large_effects(table, fault) or not fault.effects)
        for step in fault.steps
        if faults == "may" or (fault.started and step.outcome == "ok")
        for op in step
        if op is not None
    )


def _missing_recovery(table: Table) -> Iterator[Reason]:
    """Applies rule 6."""
    ended_at = table.shutdown_at
    if table.ops("act") and ended_at < FOREVER and expected(table).at(ended_at - 1):
        worked_at = max(report.time for report in table.ops("act"))
        steps = (op.time for fault in table.faults for op in fault.ops if op.time <= ended_at)
        if worked_at < max([ended_at - lease_of(table).duration_ns, *steps]):
            message = (
                f"no candidate worked as leader after {seconds(worked_at)} s, and the run ended before one took over"
            )
            yield Reason("no-recovery", message)


def _report_violation(table: Table, findings: Findings, wait: Wait) -> None:
    able, last = access(table, "may").at(wait.since).able, last_until(table.ops("act"), wait.since)
    message = (
        f"no candidate worked as leader for {seconds(wait.until - wait.since)} s starting at {seconds(wait.since)} s "
        f"({wait.describe_deadline()}), although {join_with_and(sorted(able, key=table.run.sid))} "
        f"{'could reach the lock service' if table.run.voters else 'could have taken over'}"
    )
    ops = [table.ops_around(wait.since, wait.until)[0], *([last.index] if last else [])]
    outage_s = seconds(
        sum(until - since for since, until in figures.outages(table).overlapping(wait.since, wait.until))
    )
    findings.add_wait(
        FAILOVER_TIMEOUT, message, ops, wait._replace(duty=wait.duty._replace(hosts=able)), outage_s=outage_s
    )


# ---- the declaration -------------------------------------------------------------------------------------------------


def _impact(of: Phrases) -> str:
    """The whole outage, as the lanes show it.  Only `duration_s` of it counted against the bound."""
    outage_s = of.worst.numbers.get("outage_s")
    return f"No candidate took over for {format_duration(outage_s) if outage_s else of.duration}"


FAILOVER_TIMEOUT = ViolationType(
    code="failover-timeout",
    severity="medium",
    title="no candidate took over in time",
    impact=_impact,
    rank=30,
    extent=by_number("duration_s"),
)


GUARANTEE = Guarantee(
    name="failover",
    statement="If any candidate can reach the lock service, one of them works as leader within the failover deadline.",
    category="liveness",
    check=check,
    election=THROUGH_LEASE,
    violation_types=(FAILOVER_TIMEOUT,),
    stat_labels={
        "deadline_s": "failover deadline",
        "holder_changes": "leader changes",
        "holder_change_times_s": "time without a leader before each leader change",
        "longest_wait_s": "longest time counted against the deadline",
        **account.LABELS,
        "led_s": "time with a leader",
        "waiting_s": "time waiting for a failover",
        "faulted_s": "time when faults made a failover impossible",
        "explained_s": "time when faults were starting or stopping",
        "unobserved_s": "time waiting for the lock service",
    },
    condition="no candidate takes over",
    held=lambda summary: (
        f"every possible failover finished within the deadline of {summary.result.stats['deadline_s']} s"
    ),
)
