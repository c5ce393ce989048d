"""Guarantee `stepping-down`: a leader that has lost its quorum stops leading within the step-down deadline.

This is ZooKeeper's Leader.lead, and CheckQuorum in etcd's Raft (docs/checking.md, "stepping-down"). `checker.waits`
measures the duty:

    applies   while a healthy, established leader cannot form a quorum with the voters that it can talk with
    is met    when it stops leading

A one-way partition is enough: a follower that receives no pings leaves, and a leader that receives no replies drops the
follower. A paused leader cannot step down, so its timer restarts when it resumes. A server that may not be a member
does not have to step down.

Example: n1 is isolated at 1 s, and reports LOOKING at 4.2 s with an error of 2 s. It led without a quorum for 1.2 s in
the best case, and for 5.2 s in the worst case.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker import cross_checks, undeclared_roles
from onethrone.checker.facts.conditions import conditions
from onethrone.checker.facts.fact import IMPAIRING, Uncertainty, View
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.findings import Findings
from onethrone.checker.interface import DeadlineSpec, Guarantee, ViolationType, by_number
from onethrone.checker.results import Reason, Result, seconds
from onethrone.checker.waits import Duty, DutyWait, measure


def check(table: Table) -> Result:
    """Checks that each leader that lost its quorum stepped down within the deadline."""
    findings, duties = Findings(table, GUARANTEE.name), list(best_case_duties(table))
    waits = measure(table, duties, _worst_case_duties(table))
    for wait in waits.overdue:
        _report_violation(table, findings, wait)
    stats = {
        "deadline_s": seconds(table.run.stepping_down_ns),
        "leaders_without_quorum": len(duties),
        "longest_s": waits.longest_s,
    }
    is_tested = waits.unclear or any(_stepped_down(table, host) for host in table.hosts("established"))
    untested = None if is_tested else "no leader lost its quorum for long enough to have to step down"
    reasons = findings.undecided(waits.reasons("stayed leader without a quorum"), STALE_LEADER)
    return findings.result(stats, reasons, untested)


def best_case_duties(table: Table) -> Iterator[Duty]:
    """Yields a duty for each period in which a server certainly led without a quorum."""
    for host in table.hosts("established"):
        for since, until in _alone(table, host, table.when("established", of=host).sure, "sure", "may"):
            uncertainties = list(cross_checks.evidence_of_step_down(table, host, since, until))
            yield Duty(frozenset([host]), since, until, table.run.stepping_down_ns, uncertainties=uncertainties)


def _worst_case_duties(table: Table) -> Iterator[Duty]:
    """Yields a duty for each period in which a server possibly led without a quorum, including assumed roles."""
    unshown = Reason(
        "not-reported", f"it did not report its state; check {table.run.reports_from or 'how its log is parsed'}"
    )
    for host in table.run.ensemble:
        assumed = table.when("assumed", of=host).may if table.run.complete_reports is False else Intervals()
        if assumed:
            assumed &= table.when("leads", of=host).may
        for since, until in _alone(table, host, table.when("established", of=host).may | assumed, "may", "sure"):
            uncertainties = [Uncertainty(unshown, ("wait",), *span) for span in assumed.within(since, until)]
            deadline_ns = table.run.stepping_down_ns
            verifying = table.when("unanswered").sure.within(since, since + deadline_ns)  # busy hosts take that long
            yield Duty(frozenset([host]), since, until, deadline_ns, paused=verifying, uncertainties=uncertainties)


def _alone(table: Table, host: str, leading: Intervals, others: View, own: View) -> Intervals:
    """Returns the times within `leading` at which `host` was healthy but could not reach a quorum.

    `others` selects the view of the faults that decide the quorum, and `own` the view of the host's own health.
    """
    alone = Intervals(
        (since, until)
        for span in leading.within(table.started_at, table.stopping_at)
        for since, until, now in conditions(table, others).within(*span)
        if not now.has_quorum(host, now.voters)
    )
    if not alone:
        return alone
    return alone - table.when(*IMPAIRING, "outsider", of=host).seen(own)


def _stepped_down(table: Table, host: str) -> bool:
    """Returns True if the server ever stepped down on its own while it had no quorum."""
    for _, until in _alone(table, host, table.when("established", of=host).recorded, "sure", "may"):
        report = table.report_at(host, until)
        if report is not None and report.f == "state" and not (report.value.established or report.value.assumed):
            return True
    return False


def _report_violation(table: Table, findings: Findings, wait: DutyWait) -> None:
    """Adds a `stale-leader` violation for a leader that did not step down in time."""
    (host,) = wait.duty.hosts
    report, edges = table.report_at(host, wait.since), table.ops_around(wait.since, wait.until)
    epoch = report.value.epoch if report and report.f == "state" else None
    message = (
        f"{host} stayed leader{'' if epoch is None else f' of {table.run.words.epoch} {epoch}'} without a quorum "
        f"for {wait.describe_length()} ({wait.describe_deadline()}; from op {edges[0]})"
    )
    ops = [*edges, report.index] if report else edges
    advice = undeclared_roles.advice_on_stale_leader(table, host, wait.since, wait.until) or ""
    findings.add_wait(STALE_LEADER, message, ops, wait, advice=advice, epoch=epoch)


# ---- the declaration -------------------------------------------------------------------------------------------------

STALE_LEADER = ViolationType(
    code="stale-leader",
    severity="medium",
    title="a leader without a quorum did not step down",
    impact=lambda of: f"{of.worst_servers} stayed {of.words.leader} for {of.duration} without a quorum",
    rank=20,
    extent=by_number("duration_s"),
)


GUARANTEE = Guarantee(
    name="stepping-down",
    statement="A {leader} that loses its quorum steps down within the step-down deadline.",
    category="liveness",
    check=check,
    violation_types=(STALE_LEADER,),
    needs=("deadlines", "step-downs"),
    deadline=DeadlineSpec("stepping_down_s", longest_stat="longest_s"),
    stat_labels={
        "deadline_s": "step-down deadline",
        "leaders_without_quorum": "leaders that lost their quorum",
        "longest_s": "longest time as leader without a quorum",
    },
    condition="a {leader} without a quorum",
)
