"""Promise `availability`: a healthy majority acknowledges a write within the bound plus the clients' timeout.

Roles are what servers say of themselves; this promise asks the clients (docs/checking.md, "availability").
`checker.waits` measures it:

    due     while the healthy majority stays the same, writers are at work, and no fault keeps them from its leader
    met     when any server of the group acknowledges a write

    writes      ok  ok  ok  x  x  x  x  x  x  x  x              x  x  ok  ok
    harsh                 |<----------------------------------------->|
    mild                    |<---------------->|               |<-->|

The rules:

1.  The mild reading counts only the time in which clients kept trying through a member of the majority; where
    followers may refuse them, through its leader.
2.  One outage is one finding.  So a time without a leader that is a violation by itself does not count again.
3.  A run is valid only if each recovery phase ended with an acknowledged write.
4.  A custom workload may write rarely, and find its connection dead long after a fault.  So a time without a write
    makes the run unknown only if two tries through one server failed after the majority's bound for converging.
5.  A leader that steps down on request starts the clock again.  One that falls by itself, or stays, does not.
6.  Nothing is due while a primary may lack the replicas that its settings require.
7.  The application's client has a duty and a bound of its own (`checker.application`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from onethrone.checker import application, gray_faults
from onethrone.checker.dns_outages import dns_outage
from onethrone.checker.facts import clients, dns, members, replicas, writes
from onethrone.checker.facts.conditions import (
    NOBODY,
    Majority,
    certain_majority,
    conditions,
    expected_majority,
    parties,
)
from onethrone.checker.facts.fact import EFFECTS, Uncertainty, View
from onethrone.checker.facts.intervals import Intervals, Timeline, union
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.findings import Findings
from onethrone.checker.guarantees import convergence
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.interface import Guarantee, ViolationType, by_number
from onethrone.checker.plural import plural
from onethrone.checker.results import Reason, Result, Violation, not_reported, seconds
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty, Wait, measure

RECOVERY_NAMES: Final = {"majority": "majority recovery", "everyone": "full recovery"}
RECENT_NS: Final = 2_000_000_000
"""A write this long before the end of a recovery phase counts, even if the clients' timeout is shorter."""
ERROR_CHARS: Final = 200
FEW_TRIES: Final = Reason("few-tries", "clients did not keep trying on the servers that should have accepted writes")
CHANGING: Final = Reason("uncertain", "a membership change was pending at the time")


class Failure(NamedTuple):
    """An attempt that did not succeed, and the time in which its client waited, in ns."""

    since: int
    until: int
    op: Op
    counts: bool
    """Whether it had to succeed, and its client did not stand still."""


def deadline_ns(run: RunOp) -> int:
    """Returns the bound of the promise."""
    return max(run.convergence_ns, round((run.deadlines.availability_s or 0) * 1e9)) + run.client_timeout_ns


def recent_ns(run: RunOp) -> int:
    """Returns how long before the end of a recovery phase its last write may be."""
    return max(run.client_timeout_ns, RECENT_NS)


def check(table: Table) -> Result:
    """Judges the gaps between acknowledged writes, and the ends of the recovery phases."""
    if not writes.load(table):
        return not_reported(GUARANTEE.name, _why_no_writes(table))
    findings, stats = Findings(table, GUARANTEE.name), {"deadline_s": seconds(deadline_ns(table.run))}
    if not writes.served(table):
        untested = "no write was acknowledged"  # which `durability` says, if it is judged
        is_news = "durability" in table.run.unchecked and (not table.run.workload or clients.of_class(table, "write"))
        return findings.result(stats, [writes.none_acknowledged(table)] if is_news else [], untested)
    duties = list(_mild_duties(table))
    waits = measure(table, duties, [*_harsh_duties(table, "sure"), *_harsh_duties(table, "may")])
    for wait in waits.overdue:
        _report_violation(table, findings, wait)
    spans = [(wait.since + table.run.convergence_ns, wait.until) for wait, _ in waits.unclear]
    uncertainties = [
        *zip(waits.reasons("did not acknowledge any write"), spans, strict=True),
        *_missing_recoveries(table),
    ]
    reasons = [
        Reason(reason.code, reason.message + _describe_error(_failures(table, *span)), reason.servers)
        for reason, span in uncertainties
        if _has_tried(table, *span)
    ]
    untested = uncertainties[0][0].message if uncertainties and not reasons else ""
    if not uncertainties and not table.phases.where(RECOVERY_NAMES.get) & certain_majority(table).where():
        untested = "no recovery phase had a healthy majority"
    reasons += _check_application(table, findings)
    gaps_ns = [until - since for duty in duties for since, until in duty.met.gaps(duty.since, duty.until)]
    result = findings.result(stats | {"longest_gap_s": seconds(max(gaps_ns, default=0))}, reasons, untested)
    result.dns_outages = [outage for duty in duties for outage in _dns_outages(table, duty)]
    return result


def _check_application(table: Table, findings: Findings) -> list[Reason]:
    """Applies rule 7."""
    waits = measure(table, *application.duties(table))
    for wait in waits.overdue:
        ops = [answer or invoke for invoke, answer in application.failures(table, wait.since, wait.until)]
        failures = [Failure(op.time, op.time, op, counts=True) for op in ops]
        message = (
            f"no write through {ops[0].via} succeeded for {seconds(wait.until - wait.since)} s "
            f"({wait.describe_deadline()}), although {replicas.primaries(table).at(wait.since)} was accepting writes "
            f"and no fault affected that route{_describe_error(failures)}"
        )
        findings.add_wait(DID_NOT_RECONNECT, message, _proof(failures), wait)
    return waits.reasons("did not serve any of the application's writes")


# ---- the two readings ------------------------------------------------------------------------------------------------


def certain_duties(table: Table) -> Iterator[tuple[Majority, Duty]]:
    """Yields the times in which a majority surely had to serve.  Trying a change of members does not end one."""
    return _duties(table, certain_majority(table).map(lambda one: one and one._replace(undecided=NOBODY)), "may")


def _mild_duties(table: Table) -> Iterator[Duty]:
    for majority, duty in certain_duties(table):
        uncertainties = list(gray_faults.uncertainties(table, majority, duty.since, duty.until))
        for since, until in writes.served(table).gaps(duty.since, duty.until):
            if until - since > duty.deadline_ns:
                uncertainties += _idle_times(table, since, until)
        yield duty._replace(met=_met(table), uncertainties=uncertainties)


def _harsh_duties(table: Table, faults: View) -> Iterator[Duty]:
    return (duty._replace(met=_met(table)) for _, duty in _duties(table, expected_majority(table, faults), "sure"))


def _duties(table: Table, majorities: Timeline[Majority | None], isolation: View) -> Iterator[tuple[Majority, Duty]]:
    for since, until, majority in majorities.within(table.started_at, min(table.shutdown_at, table.stopping_at)):
        if majority and not majority.is_read_only:
            for span in _reachable(table, majority.hosts, isolation).within(since, until):
                yield majority, Duty(majority.hosts, *span, deadline_ns(table.run))


@derived
def _met(table: Table) -> Intervals:
    outages = Intervals((wait.since, wait.until) for wait in convergence.measured(table).overdue)
    return writes.served(table) | outages | Intervals((time, time + 1) for time in _handovers(table))


def _handovers(table: Table) -> Iterator[int]:
    """Applies rule 5: yields when a leader gave way to a request, in ns."""
    for request in (fault for fault in table.faults if fault.is_request):
        first, answer = request.steps[0]
        deadline = (answer or first).time + table.run.detection_ns
        for host in request.value.hosts:
            terms = table.when("leads", of=host).recorded
            yield from (until for _, until in terms if request.since <= until <= deadline)


@derived
def _reachable(table: Table, hosts: frozenset[str], view: View) -> Intervals:
    """When writers were at work, and no fault kept them from a leader among these hosts."""
    isolation = [(fact.host, extent.seen(view)) for fact, extent in table.rows("no-clients") if fact.host in hosts]
    hindered = union(times & table.when("leads", of=host).may for host, times in isolation)
    if table.group is not None and len(table.run.voters) < len(table.run.ensemble):
        hindered |= table.when(*EFFECTS).may  # values go to all groups in turn, and others may have no majority
    return writes.load(table) - hindered


def _idle_times(table: Table, since: int, until: int) -> Iterator[Uncertainty]:
    """Applies rule 1 to a gap between writes.  A system may also refuse writes while it changes its members."""
    for op in members.changes(table).invokes.values():
        if since < op.time < until:
            yield Uncertainty(CHANGING, ("wait",), op.time, op.time + 1)
    pause_ns = max(table.run.client_timeout_ns, table.run.convergence_ns // 3)
    failures = _failures(table, since - 1, until)  # a client may try again in the instant of the last acknowledgement
    padded = Intervals((one.since, one.until + pause_ns) for one in failures if one.counts)
    trying = Intervals((start, end - pause_ns) for start, end in padded)
    yield from (Uncertainty(FEW_TRIES, ("wait",), *gap) for gap in trying.gaps(since, until))


def _failures(table: Table, since: int, until: int) -> list[Failure]:
    failures, timeout_ns = [], table.run.client_timeout_ns
    for invoke, answer in (attempt for attempt in writes.attempts(table, since, until) if not attempt.is_ok):
        took_ns = max(0, answer.time - invoke.time) if answer else timeout_ns
        op, end = answer or invoke, invoke.time + min(took_ns, timeout_ns)
        had_to_succeed = must_serve(table, op.server, invoke.time) and must_serve(
            table, op.server, min(end, until - 1), has_led=True
        )
        failures.append(Failure(invoke.time, end, op, had_to_succeed and took_ns <= 2 * timeout_ns))
    return failures


def must_serve(table: Table, server: str | None, time: int, *, has_led: bool = False) -> bool:
    """Whether a write through this server has to succeed at this time, in ns.  None means any voter.

    `has_led`: it was the leader when the write came.  Losing the lead within a healthy majority is no excuse.
    """
    majority = certain_majority(table).at(time)
    if majority is None or majority.is_read_only or time in table.when("no-clients", of=server).may:
        return False
    servers = majority.hosts
    if (table.run.leader_reads or table.run.replication) and not (has_led and server in servers):
        # A gray leader outside the majority counts, if no member leads.
        followed = frozenset(leader for leader, hosts in parties(table, "recorded").at(time) if hosts & servers)
        servers = followed & servers or followed
    now = conditions(table, "sure").at(time)
    return (now.voters if server is None else {server}) <= servers & now.settled


def _has_tried(table: Table, since: int, until: int) -> bool:
    """Whether clients wanted to write in a span without a write.  Custom and simulated ones may idle."""
    if not table.run.workload:
        return table.run.client_timeout_s is not None or _has_failed(table, since, until)
    majorities, deadline = certain_majority(table), table.run.convergence_ns
    failures = (one for one in _failures(table, since, until) if one.counts)
    servers = [one.op.server for one in failures if len(majorities.within(one.since - deadline, one.since)) == 1]
    return len(set(servers)) < len(servers)


def _has_failed(table: Table, since: int, until: int) -> bool:
    return any(
        one.until <= until and (one.counts or clients.class_of(one.op.f, table.run) != "connect")
        for one in _failures(table, since, until)
    )


def _missing_recoveries(table: Table) -> Iterator[tuple[Reason, tuple[int, int]]]:
    """Applies rule 3.  The write may also come later, under the same majority; or earlier, if none has failed since."""
    majorities = certain_majority(table).map(lambda one: one and one._replace(undecided=NOBODY, lingering=NOBODY))
    served, duties = writes.served(table), [duty for _, duty in _duties(table, majorities, "may")]
    phases = {phase: (since, until) for since, until, phase in table.phases if phase in RECOVERY_NAMES}
    for phase, (began, ended) in phases.items():
        if not majorities.where(lambda one: one and not one.is_read_only).overlapping(began, ended):
            continue
        reason = Reason("no-recovery", f"no write was acknowledged at the end of the {RECOVERY_NAMES[phase]} phase")
        duty = next((duty for duty in reversed(duties) if duty.since < ended), None)
        if duty is None or duty.until < began:
            if not table.when("no-clients").may.overlapping(began, ended) and not writes.load(table).touches(
                began, ended
            ):
                yield reason, (began, ended)
            continue
        since = max(duty.since, min(duty.until, ended) - recent_ns(table.run))
        if not served.touches(since, duty.until) and (
            _has_failed(table, since, duty.until) or not served.touches(max(duty.since, began), duty.until)
        ):
            yield reason, (since, duty.until)


# ---- in words --------------------------------------------------------------------------------------------------------


def _why_no_writes(table: Table) -> str:
    if clients.of_class(table, "conditional") and table is table.written:
        return "all writes were conditional, and all were rejected"
    custom = [f.removeprefix(PREFIX) for f in clients.by_name(table) if f.startswith(PREFIX)]
    if not custom or table is not table.written:
        return "no client tried to write"
    advice = "list the writes in [workload] writes" if table.run.workload else "only writes made by a workload count"
    return f"none of your operations ({', '.join(custom[:5])}) is known to be a write; {advice}"


def _report_violation(table: Table, findings: Findings, wait: Wait) -> None:
    failures = [one for one in _failures(table, wait.since, wait.until) if one.counts]
    gray, hosts = gray_faults.beside(table, wait), sorted(wait.duty.hosts, key=table.run.sid)
    message = (
        f"{', '.join(hosts)} did not acknowledge any write for {seconds(wait.until - wait.since)} s"
        f"{f' with {gray_faults.describe(gray)}' if gray else ''} ({wait.describe_deadline()}), "
        f"although clients kept trying{_describe_error(failures)}"
    )
    findings.add_wait(NOT_SERVING, message, _proof(failures), wait, gray)


def _proof(failures: list[Failure]) -> list[int]:
    return [one.op.index for one in (*failures[:1], *failures[-1:], *_most_common(failures)[:1])]


def _most_common(failures: list[Failure]) -> list[Failure]:
    """Those that count, and have the most frequent error."""
    errors = Counter(one.op.error for one in failures if one.counts and one.op.error)
    return [one for error, _ in errors.most_common(1) for one in failures if one.counts and one.op.error == error]


def _describe_error(failures: list[Failure]) -> str:
    same = _most_common(failures)
    return f"; clients got {str(same[0].op.error)[:ERROR_CHARS]!r} ({plural(len(same), 'time')})" if same else ""


def _dns_outages(table: Table, duty: Duty) -> Iterator[Violation]:
    for gap in duty.met.gaps(duty.since, duty.until):
        if gap[1] - gap[0] > duty.deadline_ns and dns.allowances(table, duty.hosts).overlapping(*gap):
            faults = dns.causes(table, duty.hosts, *gap)
            yield from dns_outage(
                GUARANTEE.name, NOT_SERVING.code, "no write succeeded", sorted(duty.hosts), faults, gap
            )


# ---- the declaration -------------------------------------------------------------------------------------------------

NOT_SERVING = ViolationType(
    code="not-serving",
    severity="medium",
    title="a healthy majority did not accept writes",
    impact=lambda of: f"No write succeeded for {of.duration} despite a healthy majority",
    rank=17,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)
DID_NOT_RECONNECT = ViolationType(
    code="did-not-reconnect",
    severity="medium",
    title="the application did not reconnect to the primary",
    impact=lambda of: (
        f"The application could not write for {of.duration}, although the {of.words.leader} accepted writes"
    ),
    rank=19,
    extent=by_number("duration_s"),
    data_fault_rule="refusal",
)


GUARANTEE = Guarantee(
    name="availability",
    statement="A majority that is up, not paused and fully connected acknowledges a write within the deadline.",
    category="liveness",
    check=check,
    violation_types=(NOT_SERVING, DID_NOT_RECONNECT),
    needs=("clients", "deadlines"),
    declared_with="convergence",
    stat_labels={"deadline_s": "deadline", "longest_gap_s": "longest time without a write despite a healthy majority"},
    condition="no acknowledged write",
)
