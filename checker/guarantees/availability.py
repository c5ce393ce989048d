"""Guarantee `availability`: a healthy majority acknowledges a write within the deadline plus the clients' timeout.

Roles are only what servers say about themselves. This guarantee goes by what the clients see (checker/rules.md,
"availability"). `checker.deadlines.writes` measures the gaps.

The rules:

1.  A run passes only if each recovery phase ended with an acknowledged write.
2.  A custom workload may write rarely, and find its connection dead long after a fault. So an unclear gap makes the run
    inconclusive only if two attempts through one server failed after the failover deadline had passed. Otherwise the
    guarantee was not tested.
3.  If followers forwarded writes before the faults, each member has a deadline of its own
    (`checker.deadlines.forwarding`).
4.  An outage that the rules allow is still a warning if one leader kept its role, and the other servers could have
    committed writes without it (`checker.deadlines.stuck_leaders`).
5.  If no write ever succeeded, the clients may be at fault, as with a wrong password. The deadline then applies only if
    the servers refused the writes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from onethrone.checker.deadlines import forwarding, leaders, stuck_leaders
from onethrone.checker.deadlines.comparison import GapComparison, GapPiece, compare
from onethrone.checker.deadlines.interface import Gap
from onethrone.checker.deadlines.writes import FailedAttempt, deadline_ns, failed_attempts, gaps, writable_periods
from onethrone.checker.facts import clients, dns, writes
from onethrone.checker.facts.conditions import (
    NOBODY,
    PrimaryConditions,
    certain_majority,
    conditions,
)
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.guarantees.details.recovery_phases import was_skipped
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.model.levels import ALWAYS_WARNING
from onethrone.checker.model.results import DNS_FAULT, Reason, Result, ViolationRecord, not_reported, seconds
from onethrone.checker.model.schema import RunOp
from onethrone.checker.model.wording import Phrases
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.violations import dns_outages, gray_faults
from onethrone.checker.violations.findings import Findings

RECOVERY_NAMES: Final = {"majority": "majority recovery", "everyone": "full recovery"}
RECENT_NS: Final = 2_000_000_000
"""A write this long before the end of a recovery phase counts, even if the clients' timeout is shorter."""
ERROR_CHARS: Final = 200
_UNAVAILABLE: Final = re.compile(
    r"(HTTP|status|code|error)\W+5\d\d\b|unavailable|busy|overloaded|try again|read.?only|no(t|t the|) leader",
    re.IGNORECASE,
)
"""How servers say that they understood a write, and cannot serve it."""
_TIMED_OUT: Final = re.compile(r"timed? ?out|no answer|deadline exceeded", re.IGNORECASE)


def recent_ns(run: RunOp) -> int:
    """Returns how long before the end of a recovery phase the last acknowledged write may have happened."""
    return max(run.client_timeout_ns, RECENT_NS)


def check(table: Table) -> Result:
    """Checks the gaps between acknowledged writes, and that each recovery phase ended with an acknowledged write."""
    if not writes.load(table):
        return not_reported(GUARANTEE.name, _why_no_writes(table))
    findings, stats = Findings(table, GUARANTEE.name), {"deadline_s": seconds(deadline_ns(table.run))}
    if not (writes.served(table) or _were_writes_refused(table)):
        # If `durability` is checked, it already gives this as a reason for an inconclusive run.
        is_news = "durability" in table.run.unchecked and (not table.run.workload or clients.of_class(table, "write"))
        return findings.result(stats, [writes.none_acknowledged(table)] if is_news else [], "no write was acknowledged")
    waits = compare(table, gaps(table))
    idle = {wait.whole for wait, _ in waits.unclear if _was_idle(table, wait)}
    findings.add_sums(waits.only(lambda wait: wait.whole not in idle))
    for wait in waits.missed:
        _report_violation(table, findings, wait)
    spans = [(wait.since + table.run.convergence_ns, wait.until) for wait, _ in waits.unclear]
    uncertainties = [
        *zip(waits.reasons("did not acknowledge any write"), spans, strict=True),
        *_missing_recoveries(table),
    ]
    reasons = [
        replace(reason, message=reason.message + _describe_error(failed_attempts(table, *span)))
        for reason, span in uncertainties
        if _has_tried(table, *span)
    ]
    if waits.unclear:
        reasons = findings.undecided(reasons, NOT_SERVING)
    untested = uncertainties[0][0].message if uncertainties and not reasons else None
    if not uncertainties and not table.phases.where(RECOVERY_NAMES.get) & certain_majority(table).where():
        untested = "no recovery phase had a healthy majority"
    reasons += _check_members(table, findings)
    _check_dns_faults(table, findings, waits.missed)
    _check_stuck_leaders(table, findings, waits)
    result = findings.result(stats | {"longest_gap_s": waits.longest_s}, reasons, untested)
    result.dns_outages = [outage for wait in waits.met for outage in _dns_outages(table, wait.gap)]
    return result


def _check_members(table: Table, findings: Findings) -> list[Reason]:
    """Adds a violation for each time that a member kept failing writes which it had to forward to the leader.

    Returns the inconclusive reasons for the members that only possibly missed the deadline.
    """
    waits = findings.add_sums(compare(table, forwarding.gaps(table)))
    for wait in waits.missed:
        (host,) = wait.gap.hosts
        attempts = [one for one in writes.attempts(table, wait.since, wait.until) if one.invoke.server == host]
        ops = [answer or invoke for invoke, answer in attempts]
        failures = [FailedAttempt(op.time, op.time, op, counts=True) for op in ops]
        message = (
            f"no write through {host} succeeded for {wait.describe_length()} ({wait.describe_deadline()}), "
            f"although all faults were healed and followers had forwarded writes before{_describe_error(failures)}"
        )
        findings.add_miss(NOT_FORWARDING, message, _proof(failures), wait)
    reasons = findings.undecided(waits.reasons("did not accept writes"), NOT_FORWARDING)
    if not (waits.missed or reasons):
        for host in (gap.host for gap in forwarding.unfinished(table)):
            message = f"writes through {host} were still failing when the run ended, although all faults were healed"
            reasons.append(Reason("no-recovery", message, (host,)))
    return reasons


# ---- leaders that cannot commit --------------------------------------------------------------------------------------


def _check_stuck_leaders(table: Table, findings: Findings, waits: GapComparison) -> None:
    """Adds a warning for each leader that acknowledged no write and was not replaced, or notes it as unproven."""
    reported = [wait.worst_case.gap.span for wait in (*waits.overdue, *leaders.compared(table).overdue)]
    reported += [(one.since or one.time, one.until or 0) for one in findings.proven if one.code == NOT_SERVING.code]
    stuck = compare(table, stuck_leaders.gaps(table, Intervals([*reported, *_leaderless_in_dns_faults(table)])))
    findings.add_sums(GapComparison(missed=stuck.missed))
    for wait, uncertainty in stuck.overdue.items():
        assert isinstance(wait.gap, stuck_leaders.StuckLeaderGap)
        failures = [one for one in wait.gap.failures(table) if wait.since <= one.until and one.since < wait.until]
        if failures:  # A leader that nobody asked to write is not even possibly stuck.
            findings.append(_stuck_leader(table, findings, wait, wait.gap.leader, failures), (), uncertainty)


def _stuck_leader(
    table: Table, findings: Findings, wait: GapPiece, leader: str, failures: list[FailedAttempt]
) -> ViolationRecord:
    """Returns a `stuck-leader` finding, which names the setting if the leader lacked the replicas that it requires."""
    others = join_with_and(sorted(wait.gap.hosts - {leader}, key=table.run.sid))
    message = (
        f"{leader} acknowledged no write for {wait.describe_length()} ({wait.describe_deadline()}) and stayed "
        f"{table.run.words.leader}, although {others} could have taken over{_describe_error(failures)}"
    )
    finding = findings.new_miss(STUCK_LEADER, message, _proof(failures), wait)
    finding.leader = leader
    now = conditions(table, "sure").at(wait.overdue_at)
    if isinstance(now, PrimaryConditions) and now.lacks_replicas(leader, now.voters):
        name, required = now.settings.replicas_name, plural(now.settings.replicas_required, "replica")
        finding.message += f"; {leader} could not reach the {required} that {name} requires"
        finding.advice = f"Alert on failed writes, and fail over manually. Relax {name} only if you prefer lost writes"
    return finding


# ---- whether writes were tested --------------------------------------------------------------------------------------


def _were_writes_refused(table: Table) -> bool:
    """Returns True if most failed writes show that the servers did not serve, and not that the clients are broken.

    A timeout only shows that if a read has proven that the clients can talk to the servers.
    """
    errors = [one.op.error or "" for one in failed_attempts(table, 0, FOREVER) if one.counts]
    has_read = bool(table.record.reads.keys) or any(op.type == "ok" for op in clients.of_class(table, "read"))
    refusals = [error for error in errors if _UNAVAILABLE.search(error) or (has_read and _TIMED_OUT.search(error))]
    return 2 * len(refusals) > len(errors)


def _was_idle(table: Table, wait: GapPiece) -> bool:
    """Returns True if a gap is no outage, because clients that need not write all the time sent nothing."""
    return not (_has_tried(table, *wait.whole.span) or failed_attempts(table, *wait.whole.span))


def _has_tried(table: Table, since: int, until: int) -> bool:
    """Returns True if clients were trying to write during a span without writes, rather than being idle."""
    if not table.run.workload:
        return table.run.client_timeout_s is not None or _has_failed(table, since, until)
    majorities, deadline = certain_majority(table), table.run.convergence_ns
    failures = (one for one in failed_attempts(table, since, until) if one.counts)
    servers = [one.op.server for one in failures if len(majorities.within(one.since - deadline, one.since)) == 1]
    return len(set(servers)) < len(servers)


def _has_failed(table: Table, since: int, until: int) -> bool:
    """Returns True if a write, or a connection that should have succeeded, began and failed between these times."""
    return any(
        one.until <= until and (one.counts or clients.class_of(one.op.f, table.run) != "connect")
        for one in failed_attempts(table, since, until)
    )


def _missing_recoveries(table: Table) -> Iterator[tuple[Reason, tuple[int, int]]]:
    """Yields a reason, and the span without writes, for each recovery phase that did not end with an acknowledged
    write.

    A later write under the same majority counts too. So does an earlier write, if no attempt has failed since.
    """
    majorities = certain_majority(table).map(lambda one: one and one._replace(undecided=NOBODY, lingering=NOBODY))
    served = writes.served(table)
    periods = [period for period in writable_periods(table, majorities) if not _is_after_final_read(table, period)]
    phases = {phase: (since, until) for since, until, phase in table.phases if phase in RECOVERY_NAMES}
    for phase, (began, ended) in phases.items():
        if was_skipped(table, phase) or not _had_to_accept_writes(table, began, ended):
            continue
        reason = Reason("no-recovery", f"no write was acknowledged at the end of the {RECOVERY_NAMES[phase]} phase")
        own = (one for one in reversed(periods) if one.since < ended and not _opens_next_phase(table, one, ended))
        period = next(own, None)
        if period is None or period.until < began:
            were_clients_isolated = table.when("no-clients").may.overlapping(began, ended)
            # A write that was already sent can still be acknowledged after the writers have paused.
            were_writers_active = (writes.load(table) | served).overlapping(began, ended)
            if not were_clients_isolated and not were_writers_active:
                yield reason, (began, ended)
            continue
        since = max(period.since, min(period.until, ended) - recent_ns(table.run))
        if not served.touches(since, period.until) and (
            _has_failed(table, since, period.until) or not served.touches(max(period.since, began), period.until)
        ):
            yield reason, (since, period.until)


def _opens_next_phase(table: Table, period: Gap, ended: int) -> bool:
    """Returns True if a period began just before a phase `ended`, outlasted it, and was too brief for any write.

    The last faults may be healed a moment before the next phase is recorded, and idle clients write only now and then.
    """
    is_brief = period.since < ended < period.until < period.since + recent_ns(table.run)
    return is_brief and not writes.attempts(table, *period.span)


def _is_after_final_read(table: Table, period: Gap) -> bool:
    """Returns True if writers only resumed for a moment after a final read, and tried no server that had to serve."""
    resumptions = [since for since, _ in writes.load(table).spans[1:]]
    if period.since not in resumptions or period.until - period.since > recent_ns(table.run):
        return False
    failures = failed_attempts(table, *period.span)
    return not (writes.served(table).touches(*period.span) or any(one.counts for one in failures))


def _had_to_accept_writes(table: Table, began: int, ended: int) -> bool:
    """Returns True if a healthy majority was able to accept writes in the recovery phase between these times, in ns.

    While faults are healed, a primary may seem able to for an instant, and then turn out to lack replicas or its lock.
    """
    writable = certain_majority(table).where(lambda one: one and not one.is_read_only).within(began, ended)
    at_end = conditions(table, "sure").at(ended - 1).expected
    if table.run.replication and (at_end is None or at_end.is_read_only):
        return writable.length_ns > recent_ns(table.run)
    return bool(writable)


# ---- in words --------------------------------------------------------------------------------------------------------


def _why_no_writes(table: Table) -> str:
    """Returns a message that explains why the history has no writes to check."""
    if clients.of_class(table, "conditional") and table is table.written:
        return "all writes were conditional, and all were rejected"
    custom = [f.removeprefix(PREFIX) for f in clients.by_name(table) if f.startswith(PREFIX)]
    if not custom or table is not table.written:
        return "no client tried to write"
    advice = "list the writes in [workload] writes" if table.run.workload else "only writes made by a workload count"
    return f"none of your operations ({', '.join(custom[:5])}) is known to be a write; {advice}"


def _report_violation(table: Table, findings: Findings, wait: GapPiece) -> None:
    """Adds a `not-serving` violation for an overdue wait, with the clients' most common error."""
    failures = [one for one in failed_attempts(table, wait.since, wait.until) if one.counts]
    gray, hosts = gray_faults.faults_near_majority(table, wait), sorted(wait.gap.hosts, key=table.run.sid)
    message = (
        f"{', '.join(hosts)} did not acknowledge any write for {wait.describe_length()}"
        f"{f' with {gray_faults.describe(gray)}' if gray else ''} ({wait.describe_deadline()}), "
        f"although clients kept trying{_describe_error(failures)}"
    )
    findings.add_miss(NOT_SERVING, message, _proof(failures), wait, gray)


def _proof(failures: list[FailedAttempt]) -> list[int]:
    """Returns the op indexes of the first and last failed attempts, and of the first with the most common error."""
    return [one.op.index for one in (*failures[:1], *failures[-1:], *_most_common(failures)[:1])]


def _most_common(failures: list[FailedAttempt]) -> list[FailedAttempt]:
    """Returns the attempts that should have succeeded and failed with the most common error."""
    errors = Counter(one.op.error for one in failures if one.counts and one.op.error)
    return [one for error, _ in errors.most_common(1) for one in failures if one.counts and one.op.error == error]


def _describe_error(failures: list[FailedAttempt]) -> str:
    """Returns a clause such as "; clients got 'timeout' (3 times)" for the most common error, or "" without errors."""
    same = _most_common(failures)
    return f"; clients got {str(same[0].op.error)[:ERROR_CHARS]!r} ({plural(len(same), 'time')})" if same else ""


def _check_dns_faults(table: Table, findings: Findings, overdue: list[GapPiece]) -> None:
    """Adds a warning for each long time without a write during DNS faults, unless another finding already covers it."""
    reported = [(wait.since, wait.until) for wait in (*overdue, *leaders.compared(table).missed)]
    reported += _leaderless_in_dns_faults(table)
    outages = dns_outages.write_outages(table)
    dns_outages.add_warnings(table, findings, NOT_SERVING, outages, deadline_ns(table.run), reported)


@derived
def _leaderless_in_dns_faults(table: Table) -> list[Span]:
    """Returns the times without a leader during DNS faults that `convergence` warns about."""
    spans = [(one.time, one.until or 0) for one in dns_outages.leadership_outages(table) if one.code == "no-leader"]
    return [(since, until) for since, until in spans if until - since > table.run.convergence_ns]


def _dns_outages(table: Table, gap: Gap) -> list[ViolationRecord]:
    """Returns a DNS outage record if a gap between writes exceeds the deadline and overlaps a DNS allowance."""
    if gap.until - gap.since <= gap.deadline_ns or not dns.allowances(table, gap.hosts).overlapping(*gap.span):
        return []
    hosts, faults = sorted(gap.hosts), dns.causes(table, gap.hosts, *gap.span)
    return dns_outages.dns_outage(GUARANTEE.name, NOT_SERVING.code, "no write succeeded", hosts, faults, gap.span)


# ---- the declaration -------------------------------------------------------------------------------------------------


def _not_serving(of: Phrases) -> str:
    """Returns a sentence on the worst write outage, such as "No write succeeded for 9.0 s during a DNS fault"."""
    circumstance = "during a DNS fault" if of.worst.explained_by == DNS_FAULT else "despite a healthy majority"
    return f"No write succeeded for {of.duration} {circumstance}"


NOT_SERVING = ViolationType(
    code="not-serving",
    severity="medium",
    title="a healthy majority did not accept writes",
    hint="Fix the error that the clients got. A leader that cannot commit writes must step down",
    impact=_not_serving,
    rank=17,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)
NOT_FORWARDING = ViolationType(
    code="not-forwarding",
    severity="medium",
    title="a member did not accept writes after all faults were healed",
    hint="Make each member reconnect to the current leader after a fault, so that it can forward writes",
    impact=lambda of: f"{of.worst_servers} accepted no writes for {of.duration} after all faults were healed",
    rank=18,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)
STUCK_LEADER = ViolationType(
    code="stuck-leader",
    severity="medium",
    title="a leader could not commit writes, and was not replaced",
    hint="Make a leader step down when it cannot commit writes, or alert on failed writes and fail over manually",
    impact=lambda of: (
        f"No write succeeded for {of.duration}, and {of.worst.leader} was not replaced as {of.words.leader}"
    ),
    rank=30,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
    levels=ALWAYS_WARNING,
)

GUARANTEE = Guarantee(
    name="availability",
    statement="A majority that is up, not paused and fully connected acknowledges a write within the deadline.",
    category="liveness",
    check=check,
    violation_types=(NOT_SERVING, NOT_FORWARDING, STUCK_LEADER),
    needs=("clients", "deadlines"),
    declared_with="convergence",
    stat_labels={"deadline_s": "deadline", "longest_gap_s": "longest time counted against the deadline"},
    condition="no acknowledged write",
)
