"""The `failover` guarantee: some candidate takes over within the deadline (docs/checking.md, "failover").

`plugins.leases.checker.gaps` measures the periods in which no candidate worked as leader. Even if every piece of them
meets its deadline, the run is inconclusive in these cases:

1.  The lock service stayed unavailable for longer than any fault explains.
2.  Faults came so often that the short pieces of one gap add up to more than two deadlines.
3.  No candidate worked during the run's last lease period and after the last fault, although faults allowed it.

Example: the deadline is 15 s. The lock service is down from 10 to 30 s, so the candidates may back off until 50 s, and
one of them must work by 65 s.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.analysis import run_stats
from onethrone.checker.deadlines.comparison import GapPiece, after_allowances, compare
from onethrone.checker.deadlines.interface import Gap
from onethrone.checker.deadlines.unclear_times import why_unclear
from onethrone.checker.facts import dns
from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table, last_until
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model.results import Reason, Result, format_duration, seconds
from onethrone.checker.model.schema import RunOp
from onethrone.checker.model.wording import Phrases
from onethrone.checker.text.plural import join_with_and
from onethrone.checker.violations.dns_outages import dns_outage
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.leases.checker import lease_stats
from onethrone.plugins.leases.checker.access import access, expected_able
from onethrone.plugins.leases.checker.candidates import lease_of, link
from onethrone.plugins.leases.checker.gaps import failover_gaps, lock_service_gap
from onethrone.plugins.leases.checker.leaderships import why_untested
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE, candidates_of, lease_terms

LEADER_FATES = ("stopped", "paused", "isolated")
"""What a fault can have done to the old leader. A finding records it as a number, such as `leader_isolated`."""

INTERRUPTED = Reason("uncertain", "faults came so often that no uninterrupted wait exceeded the failover deadline")
NO_STORE = Reason(
    "store-unavailable", "the lock service was unavailable or degraded for longer than any fault explains"
)


def check(table: Table) -> Result:
    """Checks that every period without a working leader ended within the failover deadline, where that was possible."""
    lease, findings, gaps = lease_of(table), Findings(table, GUARANTEE.name), list(failover_gaps(table))
    measured = findings.add_sums(compare(table, gaps))
    for wait in measured.missed:
        _report_violation(table, findings, wait)
    stats = {
        "deadline_s": seconds(lease.failover_deadline_ns),
        "longest_wait_s": measured.longest_s,
        **lease_stats.stats(table),
    }
    reasons = measured.reasons("had no working leader")
    reported = Intervals(wait.gap.span for wait in measured.overdue)
    for gap in gaps:
        if not reported.overlapping(*gap.span) and (why := _why_unexplained(table, gap)):
            length = format_duration(seconds(gap.until - gap.since))
            message = (
                f"no candidate worked as leader for {length} starting at {seconds(gap.since)} s, but {why.message}"
            )
            reasons.append(Reason(why.code, message, tuple(sorted(gap.hosts)), time=gap.since + gap.deadline_ns))
    reasons = findings.undecided(reasons, FAILOVER_TIMEOUT)
    reasons += _missing_recovery(table)
    result = findings.result(stats, reasons, why_untested(table))
    for span in (span for span in lease_stats.outages(table) if span[1] - span[0] > lease.failover_deadline_ns):
        faults = dns.causes(table, table.run.ensemble, *span)
        result.dns_outages += dns_outage(
            GUARANTEE.name, FAILOVER_TIMEOUT.code, "no candidate worked as leader", [], faults, span
        )
    return result


def _why_unexplained(table: Table, gap: Gap) -> Reason | None:
    """Returns a reason if a gap's pieces met the deadline, but the faults do not explain the whole gap."""
    if gap.until - gap.since <= gap.deadline_ns:
        return None
    of_store = after_allowances(table, lock_service_gap(table, gap), table.checked_until)
    crashed = table.when("crashed", of=frozenset(table.run.voters)).may
    for piece in of_store:
        if piece.counted and crashed.overlapping(*piece.gap.span) and piece.until - piece.since > gap.deadline_ns:
            return why_unclear(table, piece.gap)
    if any(piece.is_overdue for piece in of_store) or _add_up(of_store):
        return NO_STORE
    return INTERRUPTED if _add_up(after_allowances(table, gap, table.checked_until)) else None


def _add_up(pieces: list[GapPiece]) -> bool:
    """Returns True if the pieces of one gap use up more than two deadlines in all."""
    return sum(piece.counted.length_ns / max(piece.deadline_ns, 1) for piece in pieces) > 2


def _missing_recovery(table: Table) -> Iterator[Reason]:
    """Yields a reason if no candidate worked in the run's last lease period after the last fault, but one could."""
    ended_at = table.shutdown_at
    if table.ops("act") and ended_at < FOREVER and expected_able(table).at(ended_at - 1):
        worked_at = max(report.time for report in table.ops("act"))
        steps = (op.time for fault in table.faults for op in fault.ops if op.time <= ended_at)
        if worked_at < max([ended_at - lease_of(table).duration_ns, *steps]):
            message = (
                f"no candidate worked as leader after {seconds(worked_at)} s, and the run ended before one took over"
            )
            yield Reason("no-recovery", message)


def _report_violation(table: Table, findings: Findings, wait: GapPiece) -> None:
    """Adds a `failover-timeout` finding for an overdue wait, naming the candidates that could have taken over."""
    able, last = access(table, "may").at(wait.since).able, last_until(table.ops("act"), wait.since)
    outage_s = seconds(
        sum(until - since for since, until in lease_stats.outages(table).overlapping(wait.since, wait.until))
    )
    # The outage may have begun before a failover was possible. The message gives both lengths if they differ.
    outage = format_duration(outage_s) if outage_s else wait.describe_length()
    part = "" if outage == wait.describe_length() else f", including {wait.describe_length()}"
    message = (
        f"no candidate worked as leader for {outage}{part} starting at {seconds(wait.since)} s "
        f"({wait.describe_deadline()}), although {join_with_and(sorted(able, key=table.run.sid))} "
        f"{'could reach the lock service' if table.run.voters else 'could have taken over'}"
    )
    ops = [table.ops_around(wait.since, wait.until)[0]]
    if last:
        ops.append(last.index)
    finding = findings.new_miss(FAILOVER_TIMEOUT, message, ops, wait, outage_s=outage_s)
    finding.servers = sorted(able)
    if last and (fate := _fate_of_leader(table, str(last.process), wait)):
        finding.numbers[f"leader_{fate}"] = 1
    if remark := describe_unenforced(table.run):
        finding.advice = remark[0].upper() + remark[1:]
    findings.append(finding, ())


def _fate_of_leader(table: Table, leader: str, wait: GapPiece) -> str | None:
    """Returns the old leader's certain state at the missed deadline: "stopped", "paused", "isolated", or else None."""
    time, peers = wait.overdue_at, set(table.run.voters or candidates_of(table.run)) - {leader}
    if time in table.when("down", of=leader).sure:
        return "stopped"
    if time in table.when("paused", of=leader).sure:
        return "paused"
    if all(time in link(table, leader, peer, "drops").sure for peer in peers):
        return "isolated"
    return None


def describe_unenforced(run: RunOp) -> str | None:
    """Returns a remark that a lease test's failover deadline is not enforced and how to change that, or else None."""
    if (lease := lease_terms(run)) is None or GUARANTEE.name not in run.unchecked:
        return None
    why = run.why.get(GUARANTEE.name) if isinstance(run.why, dict) else None
    because = f", because {why}" if why else ""
    return (
        f"the failover deadline of {lease.failover_deadline_s:g} s is not enforced{because}; "
        "to enforce one, use --failover-deadline"
    )


# ---- the declaration -------------------------------------------------------------------------------------------------


def _impact(phrases: Phrases) -> str:
    """Returns the impact sentence of a missed failover, without a period.

    It gives the length of the whole outage, as the timeline shows it, and not only the part that counted as waiting.
    """
    outage_s = phrases.worst.numbers.get("outage_s")
    text = f"No candidate took over for {format_duration(outage_s) if outage_s else phrases.duration}"
    for fate in LEADER_FATES:
        if f"leader_{fate}" in phrases.worst.numbers:
            return f"{text} after the leader was {fate}"
    return text


FAILOVER_TIMEOUT = ViolationType(
    code="failover-timeout",
    severity="medium",
    title="no candidate took over in time",
    impact=_impact,
    rank=30,
    extent=by_number("outage_s"),
)


GUARANTEE = Guarantee(
    name="failover",
    statement="If any candidate can reach the lock service, one of them works as leader within the failover deadline.",
    category="liveness",
    check=check,
    rank=230,
    always_measured=True,
    election=THROUGH_LEASE,
    violation_types=(FAILOVER_TIMEOUT,),
    stat_labels={
        "deadline_s": "failover deadline",
        "holder_changes": "leader changes to a different candidate",
        "holder_change_times_s": "time without a leader before each leader change",
        "store_failovers": "failovers of the lock service",
        "longest_wait_s": "longest time counted against the deadline",
        **run_stats.LABELS,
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
