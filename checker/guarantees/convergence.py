"""Guarantee `convergence`: a healthy majority agrees on a leader in time (docs/checking.md, "convergence").

This is the liveness that ZAB and Raft guarantee to a connected majority (sections 2 and 5.6 of the Raft paper), with a
deadline. `checker.waits` measures the duty:

    applies   while the healthy majority stays the same (`checker.facts.conditions`)
    is met    while one member leads, and the others follow it

    duty      |------------------ n1, n2, n3 ---------------------|
    met              |====================|             |=========|
    waits     |<---->|                    |<----------->|

The rules:

1.  The best case has a duty only where the majority is certain, and accepts every role that possibly holds. The worst
    case accepts only the roles that certainly hold, and is measured both with and without the uncertain faults.
2.  A *brief* leadership only pauses the timer. A leadership is brief if it ends within the failure detection time
    without an acknowledged write, and neither a fault nor the end of the run ended it. The same goes for a replica that
    follows a stable primary that briefly, even if the primary acknowledges writes: a diverged replica does so each time
    that it tries.
3.  A run passes only if each server booted within `boot_s`, and the majority converged in both recovery phases.
4.  If the settings make a failover impossible, no retry can succeed. The deadline then covers only a first attempt.
5.  While a leader has a quorum without it, a restarted member has the time for a boot (`checker.facts.restarts`).
6.  If one leader had a quorum and only some members did not follow it, the finding is `not-following` and names them.

Waits during a gray failure are checked by `gray-failures` instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Any, Final

from onethrone.checker import (
    cross_checks,
    dns_outages,
    failovers,
    gray_faults,
    marked_leaders,
    refused_promotions,
    reported_errors,
    run_stats,
    undeclared_roles,
)
from onethrone.checker.facts import dns, replicas, restarts, sizes, writes
from onethrone.checker.facts.conditions import (
    Conditions,
    HealthyMajority,
    Party,
    PrimaryConditions,
    certain_majority,
    conditions,
    converged,
    expected_majority,
    leaders,
    parties,
)
from onethrone.checker.facts.fact import EFFECTS, ON_HOSTS, View
from onethrone.checker.facts.intervals import Intervals, Span, sweep
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.findings import Findings
from onethrone.checker.interface import DeadlineSpec, Guarantee, ViolationType, by_number
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import DNS_FAULT, Reason, Result, seconds
from onethrone.checker.schema import RunOp
from onethrone.checker.waits import Duty, DutyWait, WaitMeasurement, measure
from onethrone.checker.wording import GuaranteeSummary, Phrases

RECOVERY_PHASES: Final = {
    "majority": (
        "majority recovery was never observed (a healthy majority agreeing on a leader while faults are still active)"
    ),
    "everyone": "full recovery was never observed (all voters agreeing on a leader after all faults are healed)",
}
"""The two phases that end a run, each with the reason to give if no convergence was seen in it."""
FIRST_ATTEMPT_NS: Final = 30_000_000_000
"""Time allowed for one attempt at a failover that the settings seem to rule out, in case we misread a setting."""


def check(table: Table) -> Result:
    """Checks the waits for a leader outside gray failures, the boot times, and the two recovery phases."""
    findings = Findings(table, GUARANTEE.name, is_harmless=only_lacks_followers(table))
    stats, reasons = check_waits(table, findings, NO_LEADER, is_gray=False)
    _check_diverged_members(table, findings)
    outages = list(dns_outages.leadership_outages(table))
    overdue = [(wait.since, wait.until) for wait in measured(table).overdue]
    dns_outages.add_warnings(table, findings, NO_LEADER, outages, table.run.convergence_ns, overdue)
    _add_refused_outages(table, findings, Intervals(overdue))
    stats |= {**failovers.stats(table), **run_stats.stats(table)}
    untested = None if stats["proving"] else "no majority stayed healthy for long enough to elect a leader"
    result = findings.result(stats, [*reasons, *_slow_boots(table), *_missing_recoveries(table)], untested)
    result.dns_outages = outages
    return result


@derived
def only_lacks_followers(table: Table) -> bool:
    """Returns True if `convergence` is not enforced, and there always was a leader within the deadline.

    Such a system may simply not report its followers, so a majority that seems to disagree deserves no warning.
    """
    if GUARANTEE.name not in table.run.unchecked or table.run.replication:
        return False
    stats: Mapping[str, Any] = run_stats.stats(table)
    if "longest_boot_s" not in stats:  # it never had a leader
        return False
    return bool(max(stats["longest_boot_s"], stats["longest_leaderless_s"]) <= seconds(table.run.convergence_ns))


def _add_refused_outages(table: Table, findings: Findings, reported: Intervals) -> None:
    """Adds a warning for each outage that a setting asked for, unless it is already `reported` as overdue."""
    for (since, until), hosts in refused_promotions.outages(table):
        if not reported.overlapping(since, until):
            length_s = seconds(until - since)
            message = f"there was no {table.run.words.leader} for {length_s} s"
            finding = findings.new(NO_LEADER, message, [], hosts, until, duration_s=length_s)
            finding.since, finding.until = since, until
            findings.append(finding, (), is_tolerated=True)


def _check_diverged_members(table: Table, findings: Findings) -> None:
    """Adds a `did-not-rejoin` finding if members whose data may have diverged had not rejoined when the run ended."""
    if (settings := table.run.replication) is None:
        return
    healed = Intervals([(table.shutdown_at, table.stopping_at)]) - table.when(*EFFECTS).may
    hosts = [host for _, end in healed.spans[-1:] for host in table.hosts("diverged", end - 1, end)]
    if not hosts:
        return
    is_read_only = len(table.run.voters) - len(hosts) <= settings.replicas_required
    message = f"{join_with_and(hosts)} may have diverged from the primary, and had not rejoined after full recovery"
    ops = [reports[-1].index for host in hosts if (reports := table.by_host("state")[host])]
    finding = findings.new(
        DID_NOT_REJOIN, message, ops, hosts, table.shutdown_at, read_only=1 if is_read_only else None
    )
    if settings.rewind_setting:
        finding.advice = f"Configure {settings.rewind_setting}, so that an old primary can rejoin"
    findings.append(finding, ["presence"])


def check_waits(
    table: Table, findings: Findings, kind: ViolationType, is_gray: bool
) -> tuple[dict[str, Any], list[Reason]]:
    """Adds a violation of type `kind` for each overdue wait for a leader, and returns statistics and inconclusive
    reasons.

    `is_gray` selects either the waits during a gray failure, or all other waits.
    """
    waits, unclear = measured(table)
    own = WaitMeasurement(
        [wait for wait in waits if _is_gray(table, wait) == is_gray],
        [(wait, uncertainty) for wait, uncertainty in unclear if _is_gray(table, wait) == is_gray],
    )
    for wait in own.overdue:
        if not is_gray and (leader := _steady_leader(table, wait)):
            _report_stragglers(table, findings, leader, wait)
        else:
            _report_violation(table, findings, kind, wait)
    duties = [duty for duty in best_case_duties(table) if _is_gray(table, duty) == is_gray]
    # A period proves something if it had a leader, or if it lasted long enough to require one.
    proving = sum(1 for duty in duties if duty.met or duty.paused or duty.until - duty.since > duty.deadline_ns)
    stats = {
        "deadline_s": seconds(table.run.convergence_ns),
        "windows": len(duties),
        "proving": proving,
        "short": len(duties) - proving,
        "longest_without_leader_s": own.longest_s,
    }
    kinds = [kind] if is_gray else [kind, NOT_FOLLOWING]
    return stats, findings.undecided(own.reasons("did not agree on a leader"), *kinds)


def _is_gray(table: Table, span: DutyWait | Duty) -> bool:
    """Returns True if a gray failure could interfere with the healthy majority at any time during a wait or duty."""
    parts = certain_majority(table).within(span.since, span.until)
    return any(majority.is_gray for _, _, majority in parts if majority)


# ---- the best and the worst case -------------------------------------------------------------------------------------


@derived
def measured(table: Table) -> WaitMeasurement:
    """Measures all waits for a leader, with or without a gray failure, in the best and in the worst case."""
    return measure(
        table, best_case_duties(table), [*_worst_case_duties(table, "sure"), *_worst_case_duties(table, "may")]
    )


@derived
def best_case_duties(table: Table) -> list[Duty]:
    """Returns a duty for each period in which a healthy majority certainly had to have a leader."""
    duties = []
    for since, until, majority in certain_majority(table).within(table.started_at, table.stopping_at):
        if majority:
            duty = _duty(table, majority, since, until, "sure", "may")
            long = [gap for gap in duty.met.gaps(since, until) if gap[1] - gap[0] > duty.deadline_ns]
            uncertainties = [
                uncertainty for gap in long for uncertainty in cross_checks.evidence_of_leader(table, majority, *gap)
            ]
            duties.append(
                duty._replace(uncertainties=[*uncertainties, *gray_faults.uncertainties(table, majority, since, until)])
            )
    return duties


def _worst_case_duties(table: Table, faults: View) -> Iterator[Duty]:
    """Yields a duty for each period longer than the deadline in which a majority possibly had to have a leader."""
    for since, until, majority in expected_majority(table, faults).within(table.started_at, table.stopping_at):
        if majority and until - since > deadline_ns(table.run, majority):
            yield _duty(table, majority, since, until, faults, "sure")


def _duty(table: Table, majority: HealthyMajority, since: int, until: int, faults: View, roles: View) -> Duty:
    """Builds a majority's duty to have a leader between two times, using the given views of faults and roles.

    A brief leadership only pauses the timer, and does not meet the duty.
    """
    led = _agreed(table, faults, roles).within(since, until)
    brief = Intervals(span for span in led if since < span[0] and span[1] < until and _is_brief(table, roles, *span))
    return Duty(majority.hosts, since, until, deadline_ns(table.run, majority), led - brief, brief)


@derived
def head_starts(table: Table) -> dict[str, Intervals]:
    """Maps each restarted member to the times at which it does not have to follow the leader yet."""
    times = {
        host: restarts.head_start(table, host, restarts.rejoining(table, host), table.run.convergence_ns)
        for host in table.run.ensemble
    }
    return {host: own for host, own in times.items() if own}


@derived
def _agreed(table: Table, faults: View, roles: View) -> Intervals:
    """Returns the times at which the group agreed on a leader, ignoring restarted members that may still be booting.

    `faults` and `roles` each select the certain, the possible or the recorded times of those facts.
    """

    def has_agreed(now: Conditions, state: tuple[frozenset[Party], frozenset[str]]) -> bool:
        led, starting = state
        return now.has_converged(
            Party(leader, hosts | starting) for leader, hosts in led if starting and now.has_quorum(leader, hosts)
        )

    if not head_starts(table):
        return converged(table, faults, roles)
    states = parties(table, roles).combine(sweep(head_starts(table), frozenset), lambda led, starting: (led, starting))
    return converged(table, faults, roles) | conditions(table, faults).combine(states, has_agreed).where()


def deadline_ns(run: RunOp, majority: HealthyMajority | None) -> int:
    """Returns how long this majority may go without a leader, which is capped if the settings rule out a failover."""
    if majority and majority.is_ruled_out:
        return min(run.convergence_ns, 2 * run.detection_ns + FIRST_ATTEMPT_NS)
    return run.convergence_ns


def _is_brief(table: Table, view: View, since: int, until: int) -> bool:
    """Returns True if a leadership from `since` to `until` collapsed too quickly to count as having a leader.

    That is the case if it ended within the failure detection time, acknowledged no write, and was not ended by the run.
    """
    lasting_at = since + table.run.detection_ns
    return not (
        until >= lasting_at
        or (writes.served(table).touches(since, lasting_at) and not _primary_stays(table, since, until))
        or _interventions(table.root, view).touches(since, until)
    )


def _primary_stays(table: Table, since: int, until: int) -> bool:
    """Returns True if the primary kept leading from just before `since` until just after `until`."""
    primary = replicas.primaries(table).at(since) if table.run.replication else ""
    return bool(primary) and not table.when("leads", of=primary).recorded.gaps(since - 1, until + 1)


@derived
def _interventions(table: Table, view: View) -> Intervals:
    """Returns the times at which the run itself may have ended a leadership, by starting a fault or shutting down.

    In the view "sure", only verified faults count, each for at most one failover deadline.
    """
    starts = [
        (step.first.time, step.answer.time + 1 if step.answer else fault.until)
        for fault in table.faults
        if not fault.had_no_effect and (sizes.large_effects(table, fault) or not fault.effects)
        for step in fault.steps
        if step.first.value.step == "start" and step.outcome != "fail" and (view == "may" or fault.started)
    ]
    if view == "sure":
        starts = [(max(since, until - table.run.convergence_ns), until) for since, until in starts]
    return Intervals([*starts, (table.shutdown_at, table.shutdown_at + 1)])


# ---- boots and recoveries --------------------------------------------------------------------------------------------


def boots(table: Table, host: str) -> Iterator[Intervals]:
    """Yields, for each boot of a host's server, the times that count against the boot deadline."""
    explained = table.when(*ON_HOSTS, "unknown", "outsider", of=host).sure | dns.boot_delays(table, host)
    if table.run.kubernetes:  # a new pod may wait for the API server or its peers before it starts the server
        explained |= table.when("drops", of=host).sure
    for span in table.when("booting", of=host).recorded.within(table.started_at, table.stopping_at):
        yield Intervals(explained.gaps(*span)) - _gave_up(table, host)


@derived
def _gave_up(table: Table, host: str) -> Intervals:
    """Returns the times at which a server had not rejoined after a data fault or a divergence, which is allowed."""
    damaged = table.when("recovering", of=host).sure & table.when("changed", of=host).sure
    return damaged | table.when("diverged", of=host).sure


def _slow_boots(table: Table) -> Iterator[Reason]:
    """Yields an inconclusive reason for each server that ran past the boot deadline without reporting its state."""
    deadline = f"boot deadline {seconds(table.run.boot_deadline_ns)} s"
    hosts = list(table.run.ensemble) if table.group is None else table.run.voters
    for host in hosts:
        boot_ns = max((boot.length_ns for boot in boots(table, host)), default=0)
        if boot_ns > table.run.boot_deadline_ns:
            yield Reason(
                "slow-boot", f"{host} ran for {seconds(boot_ns)} s without reporting its state ({deadline})", (host,)
            )


def has_recovered(table: Table, phase: str) -> bool:
    """Returns True if a majority agreed on a leader in this recovery phase, after the last fault that started in it."""
    return _converged_in(table, phase) or _is_spared(table, phase)


def was_skipped(table: Table, phase: str) -> bool:
    """Returns True if this recovery phase is not required, because the run stopped early or a setting ruled it out."""
    if refused_promotions.prevented_recovery(table, phase):
        return True
    return phase == "majority" and table.end is not None and table.end.stopped_early is not None


def _is_spared(table: Table, phase: str) -> bool:
    """Returns True if a primary with replicas need not show a majority recovery, because the faults did not allow one.

    A schedule cannot know which replica is stale or is the standby, so it may leave no healthy majority, or only a gray
    one.
    """
    if phase != "majority" or table.run.replication is None:
        return False
    ends = [until - 1 for _, until in _after_last_fault(table, phase)]
    majorities = [(conditions(table, "may").at(time).expected, time) for time in ends]  # the healing may have begun
    return any(not one or (one.gray and time in converged(table, "may", "may")) for one, time in majorities)


def _converged_in(table: Table, phase: str) -> bool:
    """Returns True if a healthy majority had converged at some time in this recovery phase, after its last fault."""
    for since, until in _after_last_fault(table, phase):
        for start, end, majority in certain_majority(table).within(since, until):
            if majority is None or majority.gray:
                continue
            seen = converged(table, "recorded", "recorded").within(start, end) - table.when("unanswered").may
            seen -= table.when("assumed", of=majority.hosts).recorded
            for host in majority.hosts - majority.undecided:  # even a stalled one
                seen &= table.when("joined", of=host).recorded
            if phase == "everyone":
                seen -= table.when(*EFFECTS, "changing").may
                for host in conditions(table, "sure").at(end - 1).voters - majority.hosts:
                    seen &= _gave_up(table, host)
            if seen:
                return True
    return False


def _after_last_fault(table: Table, phase: str) -> Iterator[Span]:
    """Yields, for each occurrence of a phase, the span from its last fault, membership change or repair to its end."""
    starts = [op for fault in table.faults for op in fault.ops if (op.type, op.value.step) == ("invoke", "start")]
    starts += [op for op in table.ops("reconfigure", "repaired") if op.type == "invoke" or op.f == "repaired"]
    for since, until, name in table.phases:
        if name == phase:
            began = min(since, until - 1)  # a simulated phase can take no time
            yield max([began, *(op.time for op in starts if since <= op.time < until)]), until


def _missing_recoveries(table: Table) -> Iterator[Reason]:
    """Yields inconclusive reasons for each recovery phase in which the cluster was not seen to recover."""
    for phase, message in RECOVERY_PHASES.items():
        if not (has_recovered(table, phase) or was_skipped(table, phase)):
            yield Reason("no-recovery", message)
    if not has_recovered(table, "everyone"):
        for host, times in head_starts(table).items():
            if table.shutdown_at in times & table.when("voter", of=host).sure - table.when("recovering", of=host).may:
                message = f"{host} was restarted, and had not rejoined yet when the run ended ({_boot_limit(table)})"
                yield Reason("no-recovery", message, (host,))


def _boot_limit(table: Table) -> str:
    """Returns the phrase that names the time for a boot, such as "boot_s is 15 s"."""
    return f"boot_s is {seconds(table.run.boot_deadline_ns):g} s"


# ---- a violation in words --------------------------------------------------------------------------------------------


def _steady_leader(table: Table, wait: DutyWait) -> str | None:
    """Returns the leader if a wait missed its deadline only because some members did not follow it, or else None.

    The wait may include an election of up to half the deadline.
    """
    hosts, time = wait.duty.hosts, wait.overdue_at
    claiming = [host for host in hosts if time in table.when("leads", "established", of=host).recorded]
    if len(claiming) != 1 or claiming[0] not in leaders(table).at(time) or not _stragglers(table, claiming[0], wait):
        return None
    leaderless_ns = sum(
        until - since for since, until, led in leaders(table).within(wait.since, wait.until) if not led & hosts
    )
    return claiming[0] if 2 * leaderless_ns <= wait.deadline_ns else None


def _stragglers(table: Table, leader: str, wait: DutyWait) -> list[str]:
    """Returns the members that had to follow `leader` when a wait's deadline passed, but did not do so steadily."""
    since, time = wait.since, wait.overdue_at
    hosts = []
    for host in sorted(wait.duty.hosts - {leader}, key=table.run.sid):
        is_excused = time in table.when("undecided", of=host).may | head_starts(table).get(host, Intervals())
        parts = parties(table, "recorded").within(since, time + 1)
        follows = [host in dict(led).get(leader, ()) for _, _, led in parts]
        has_dropped_out = any(before and not after for before, after in pairwise(follows))
        if not is_excused and (has_dropped_out or not follows[-1]):
            hosts.append(host)
    return hosts


def _report_stragglers(table: Table, findings: Findings, leader: str, wait: DutyWait) -> None:
    """Adds a `not-following` violation for the members that did not follow a leader which had a quorum without them."""
    time, hosts = wait.overdue_at, _stragglers(table, leader, wait)
    restarted = [span for host in hosts for span in restarts.rejoining(table, host).overlapping(time, time + 1)]
    # The finding covers the head start too, because the member was already missing then.
    agreed_at = max([wait.duty.since, *(end for _, end in converged(table, "sure", "may").within(0, wait.since))])
    since = min(wait.since, max(agreed_at, min((start for start, _ in restarted), default=wait.since)))
    whole = wait._replace(
        duty=wait.duty._replace(hosts=frozenset(hosts)),
        since=since,
        counted=wait.counted | Intervals([(since, wait.since)]),
        deadline_ns=wait.deadline_ns + wait.since - since,
    )
    edges = table.ops_around(since, wait.until)
    is_restart = len(restarted) == len(hosts)
    message = (
        f"{join_with_and(hosts)} did not follow {leader} for {whole.describe_length()}"
        f"{' after a restart' if is_restart else ''} ({whole.describe_deadline()}; from op {edges[0]}): "
        f"{_describe(table, [leader, *hosts], time)}{_describe_errors(table, hosts, whole)}"
    )
    ops = [*edges, *(report.index for host in (leader, *hosts) if (report := table.report_at(host, time)))]
    numbers: dict[str, Any] = {
        "leaders": 1,
        "restarted": 1 if is_restart else None,
        "recovered_s": seconds(wait.until) if wait.until in wait.duty.met else None,
    }
    advice = _boot_advice(table, hosts) if is_restart else ""
    if stale := marked_leaders.describe_stale_labels(table, time):
        message = f"{stale}, for {whole.describe_length()} ({whole.describe_deadline()})"
        advice, numbers["stale_label"] = marked_leaders.STALE_LABEL_ADVICE, 1
    is_guess = "deadline" in table.run.inferred
    findings.add_wait(
        NOT_FOLLOWING, message, ops, whole, leader=leader, advice=advice, is_tolerated=is_guess, **numbers
    )


def _boot_advice(table: Table, hosts: list[str]) -> str:
    """Returns what to change if these restarted servers were merely slow to start."""
    if table.run.kubernetes:
        return (
            f"Check that the peers of {join_with_and(hosts)} can find a new pod: by a DNS name instead of its IP "
            "address, and before it is ready (publishNotReadyAddresses). If the server only needs longer to start, "
            f"raise `boot_s` (now {seconds(table.run.boot_deadline_ns):g} s)"
        )
    return (
        f"If {join_with_and(hosts)} only {'needs' if len(hosts) == 1 else 'need'} longer to start, raise `boot_s` "
        f"(now {seconds(table.run.boot_deadline_ns):g} s), and add a `ready` health check to the system file"
    )


def _describe_errors(table: Table, hosts: list[str], wait: DutyWait) -> str:
    """Returns a clause for each host that kept logging an error during a wait, such as "; n1 kept logging '...'"."""
    text = ""
    for host in hosts:
        if errors := reported_errors.recurring_errors(table.record.remarks, host, wait.since, wait.until):
            text += f"; {host} kept logging {reported_errors.quote(errors)}"
    return text


def _report_violation(table: Table, findings: Findings, kind: ViolationType, wait: DutyWait) -> None:
    """Adds a violation for an overdue wait for a leader, describing each server's state when the deadline passed."""
    time, duty, members = wait.overdue_at, wait.duty, sorted(wait.duty.hosts, key=table.run.sid)
    now, gray = conditions(table, "sure").at(time), gray_faults.faults_near_majority(table, wait)
    is_apart = now.majority is not None and not now.majority.gray
    leading = [host for host in members if time in table.when("established", of=host).recorded]
    if is_apart:
        roles = _describe_members(table, members, leading, time)
    else:
        roles = _describe(table, sorted(now.voters, key=table.run.sid), time)
    problem = "did not agree on a leader" if is_apart else "had no leader"
    brief = sum(1 for span in duty.paused.overlapping(wait.since, wait.until) if not _primary_stays(table, *span))
    if brief:
        problem = "had no stable leader"
        roles = f"{plural(brief, 'leader')} lost leadership within {seconds(table.run.detection_ns)} s; {roles}"
    failover = _failover_numbers(now, duty.hosts) if isinstance(now, PrimaryConditions) else {}
    lost = now.majority.primary if "eligible" in failover and now.majority else None
    outage = f"no replica took over from {lost}" if lost else f"{', '.join(members)} {problem}"
    roles = _describe(table, members, time) if lost else roles
    if obstacle := describe_obstacle(failover):
        roles += f"; the configuration makes failover impossible: {obstacle}"
    if table.run.replication:
        roles += _describe_errors(table, members, wait)
    edges = table.ops_around(wait.since, wait.until)
    message = (
        f"{f'with {gray_faults.describe(gray)}, ' if gray else ''}{outage} for "
        f"{wait.describe_length()} "
        f"({_ending(table, wait)}; {wait.describe_deadline()}; from op {edges[0]}): {roles}"
    )
    ops = [*edges, *(report.index for host in members if (report := table.report_at(host, time)))]
    numbers: dict[str, Any] = {
        "brief_leaders": brief or None,
        "leaders": len(leading) or None,
        "recovered_s": seconds(wait.until) if _was_elected(table, wait) else None,
    }
    # A server that has not changed its state since its restart may only be loading its data.
    loading = [host for host in members if not leading and _is_unchanged_since_restart(table, host, time)]
    advice = _boot_advice(table, loading) if loading and not table.run.replication else ""
    advice = advice or undeclared_roles.advice_on_missing_leader(table, members, time) or ""
    numbers.update(failover)
    if failover.get("eligible") == 0 and table.run.replication:
        advice = f"To allow a failover, remove {table.run.replication.ineligible_name} from at least one replica"
    lingering = None if lost or kind is not NO_LEADER else _lingering_leader(table, leading, time)
    if lingering:
        numbers["replaced"] = 1
    if option := table.run.inferred.get("deadline"):
        advice = f"Onethrone only guessed this deadline. Set {option}, and a later failover fails the run"
    findings.add_wait(
        kind, message, ops, wait, gray, leader=lost or lingering, advice=advice, is_tolerated=bool(option), **numbers
    )


def _lingering_leader(table: Table, leading: list[str], time: int) -> str | None:
    """Returns the old leader if the two servers `leading` at `time` are a leader and its successor, or else None."""
    if len(leading) != 2:
        return None
    began = {host: table.when("established", of=host).recorded.overlapping(time, time + 1)[0][0] for host in leading}
    old, new = sorted(leading, key=began.__getitem__)
    # Two servers that won at about the same time are rivals, and neither has replaced the other.
    return old if began[new] - began[old] > table.run.detection_ns else None


def _is_unchanged_since_restart(table: Table, host: str, time: int) -> bool:
    """Returns True if a server whose state is read from a log has logged only one state since its restart."""
    spans = restarts.rejoining(table, host).overlapping(time, time + 1)
    if not spans or table.run.complete_reports is not False:
        return False
    return len([op for op in table.by_host("state")[host] if spans[0][0] <= op.latest and op.time <= time]) == 1


def _failover_numbers(now: PrimaryConditions, hosts: frozenset[str]) -> dict[str, int]:
    """Returns the numbers for a violation in a cluster with a primary, whose healthy majority is `hosts`.

    If a promotion was due, they count the eligible replicas, and the coordinators if those are too few. Otherwise they
    count the replicas that had to follow.
    """
    if not now.primary or now.primary in hosts:
        return {"replicas": len(hosts) - 1}
    numbers = {"eligible": len(hosts.difference(now.settings.ineligible))}
    if now.lacks_coordinators:
        numbers["coordinators"] = len(now.rules.coordinators - {now.primary})
        numbers["coordinators_needed"] = now.rules.coordinators_needed
    return numbers


def describe_obstacle(numbers: Mapping[str, float]) -> str | None:
    """Returns a clause that says which setting made a failover impossible, given a violation's numbers, or None."""
    if "coordinators_needed" in numbers:
        left = plural(int(numbers["coordinators"]), "coordinator")
        return f"the quorum is {numbers['coordinators_needed']}, with only {left} left"
    return "no replica is eligible for promotion" if numbers.get("eligible") == 0 else None


def _was_elected(table: Table, wait: DutyWait) -> bool:
    """Returns True if a wait ended because a leader was elected or a replica was promoted."""
    promotions = (since for _, extent in table.rows("primary") for since, _ in extent.sure)
    return wait.until in wait.duty.met or wait.until in promotions


def _ending(table: Table, wait: DutyWait) -> str:
    """Returns a phrase that says how a wait ended, such as "until a leader was elected"."""
    if _was_elected(table, wait):
        return "until a leader was elected"
    if wait.until == table.checked_until:
        return "until the history ended"
    return "until the majority changed" if wait.until == wait.duty.until else "possibly longer"


def _describe_members(table: Table, members: list[str], leading: list[str], time: int) -> str:
    """Describes why `members` had no common leader at `time`: none or several led, or some did not follow."""
    if len(leading) != 1:
        head = f"{len(leading)} of them claim to be leader" if leading else "none of them is leader"
        return f"{head}: {_describe(table, members, time)}"
    followers = dict(parties(table, "recorded").at(time)).get(leading[0], frozenset(leading))
    others = [host for host in members if host not in followers and time not in table.when("undecided", of=host).may]
    states = _describe(table, others, time)
    return f"{_describe(table, leading, time)}, but {', '.join(others)} did not follow it ({states})"


def _describe(table: Table, hosts: Iterable[str], time: int) -> str:
    """Describes the states of these servers at `time`, such as "n1, n2 are LOOKING; n3 is down"."""
    by_state: dict[str, list[str]] = {}
    for host in hosts:
        by_state.setdefault(_describe_state(table, host, time), []).append(host)
    return "; ".join(f"{', '.join(own)} {'is' if len(own) == 1 else 'are'} {state}" for state, own in by_state.items())


def _describe_state(table: Table, host: str, time: int) -> str:
    """Describes one server's state at `time`, such as "down" or "FOLLOWING n1 in epoch 3"."""
    report, words = table.report_at(host, time), table.run.words
    if time in table.when("stopped", of=host).recorded:
        return "down"
    if report is None or report.f != "state" or time in table.when("booting", of=host).recorded:
        return "in an unknown state"
    state = report.value
    text = words.role(state.role)
    if state.role in ("FOLLOWING", "OBSERVING") and state.leader is not None:
        text += f" {table.run.host(state.leader)}"
    if state.epoch is not None:
        text += f" in {words.epoch} {state.epoch}"
    return text if state.phase in (None, "broadcast", "election") else f"{text} ({state.phase})"


# ---- the declaration -------------------------------------------------------------------------------------------------


def _no_leader(of: Phrases) -> str:
    """Describes the impact of the worst violation, such as "No leader for 12 s despite a healthy majority"."""
    if of.worst.explained_by == DNS_FAULT:
        return f"No {of.words.leader} for {of.duration} during a DNS fault"
    if obstacle := describe_obstacle(of.worst.numbers):
        return (
            f"No {of.words.leader} for {of.duration}, because the configuration makes failover impossible: {obstacle}"
        )
    if "eligible" in of.worst.numbers:
        return f"No new {of.words.leader} for {of.duration}, although a replica was running and reachable"
    if "replaced" in of.worst.numbers:
        old = f"the old {of.words.leader}, {of.worst.leader},"
        return f"Two {of.words.leaders} for {of.duration}, because {old} did not step down"
    if of.worst.numbers.get("brief_leaders"):
        missing = f"stable {of.words.leader}"
    elif of.worst.numbers.get("leaders"):
        missing = f"agreement on a {of.words.leader}"
    else:
        missing = of.words.leader
    return f"No {missing} for {of.duration} despite a healthy majority"


def _not_following(of: Phrases) -> str:
    """Describes the impact of the worst `not-following`, such as "n1 did not rejoin for 80 s after a restart"."""
    if "stale_label" in of.worst.numbers:
        return f"{of.worst_servers} kept the {of.words.leader}'s label for {of.duration} after it was replaced"
    if "restarted" in of.worst.numbers:
        return f"{of.worst_servers} did not rejoin for {of.duration} after a restart"
    return f"{of.worst_servers} did not follow the {of.words.leader} for {of.duration}"


def _held(summary: GuaranteeSummary) -> str:
    """Returns the summary's clause for a run in which every healthy majority had a leader in time."""
    if "gray-failures" in summary.results and summary.results["gray-failures"].findings:
        return ""
    deadline_s = summary.result.stats["deadline_s"]
    return f"every healthy majority had a {summary.words.leader} within the deadline of {deadline_s} s"


NO_LEADER = ViolationType(
    code="no-leader",
    severity="medium",
    title="a healthy majority did not agree on a leader",
    impact=_no_leader,
    headline="{cluster} had {impact}",
    rank=10,
    extent=by_number("duration_s"),
    data_fault_rule="outage",
)

NOT_FOLLOWING = ViolationType(
    code="not-following",
    severity="medium",
    title="a member did not follow the leader",
    impact=_not_following,
    rank=16,
    extent=by_number("duration_s"),
    data_fault_rule="outage",
)

DID_NOT_REJOIN = ViolationType(
    code="did-not-rejoin",
    severity="medium",
    title="a diverged member did not rejoin",
    impact=lambda of: f"{of.servers} did not rejoin after a failover",
    details=lambda of: (
        "The primary was left with too few replicas to accept writes." if "read_only" in of.worst.numbers else ""
    ),
    rank=30,
)

GUARANTEE = Guarantee(
    name="convergence",
    statement=(
        "A majority that is up, not paused and fully connected agrees on a {leader} within the failover deadline."
    ),
    category="liveness",
    check=check,
    violation_types=(NO_LEADER, NOT_FOLLOWING, DID_NOT_REJOIN),
    needs=("deadlines",),
    deadline=DeadlineSpec("convergence_s", longest_stat="longest_without_leader_s"),
    stat_labels={
        "deadline_s": "failover deadline",
        "windows": "periods with a healthy majority",
        "proving": "periods long enough to check",
        "short": "periods too short to check",
        "longest_without_leader_s": "longest time counted against the deadline",
        "primary_changes": "changes of primary, including switchovers and optional promotions",
        **run_stats.LABELS,
        "led_s": "time with an agreed leader",
        "waiting_s": "time electing or joining a leader",
        "faulted_s": "time without a healthy majority",
        "explained_s": "time lost to slow hosts",
        "unobserved_s": "time in an unknown state",
    },
    condition="no agreement on a {leader}",
    held=_held,
)
