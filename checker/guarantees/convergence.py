"""Guarantee `convergence`: a healthy majority agrees on a leader in time (docs/checking.md, "convergence").

This is the liveness that ZAB and Raft guarantee to a connected majority (sections 2 and 5.6 of the Raft paper), with a
deadline. `checker.deadlines.leaders` measures the gaps.

The rules:

1.  A missed deadline is `no-leader`. If one leader had a quorum and only some members did not follow it, it is
    `not-following`. During a gray failure, it belongs to `gray-failures` instead.
2.  A run passes only if each server booted within `boot_s`, and the majority converged in both recovery phases.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Any, Final

from onethrone.checker.analysis import failovers, reported_errors, run_stats, undeclared_roles
from onethrone.checker.deadlines.boots import boots, gave_up
from onethrone.checker.deadlines.comparison import GapPiece
from onethrone.checker.deadlines.leaders import agreed, brief, compared, deadline_ns, head_starts, primary_stays
from onethrone.checker.facts import restarts
from onethrone.checker.facts.conditions import (
    PrimaryConditions,
    certain_majority,
    conditions,
    converged,
    leaders,
    parties,
)
from onethrone.checker.facts.fact import EFFECTS
from onethrone.checker.facts.intervals import Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.interface import DeadlineSpec, Guarantee, Requirement, ViolationType, by_number
from onethrone.checker.model.levels import ALWAYS_WARNING
from onethrone.checker.model.results import DNS_FAULT, Reason, Result, format_duration, seconds
from onethrone.checker.model.wording import GuaranteeSummary, Phrases
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.violations import dns_outages, gray_faults, refused_promotions
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.kubernetes.checker import marked_leaders

RECOVERY_PHASES: Final = {
    "majority": (
        "majority recovery was never observed (a healthy majority agreeing on a leader while faults are still active)"
    ),
    "everyone": "full recovery was never observed (all voters agreeing on a leader after all faults are healed)",
}
"""The two phases that end a run, each with the reason to give if no convergence was seen in it."""
PERIOD_LABELS: Final = {
    "reached_deadline": "periods that lasted a whole deadline",
    "short_with_leader": "shorter periods that had a leader",
    "short": "shorter periods that ended without a leader",
}


def check(table: Table) -> Result:
    """Checks the waits for a leader outside gray failures, the boot times, and the two recovery phases."""
    findings = Findings(table, GUARANTEE.name, is_harmless=only_lacks_followers(table))
    stats, reasons = check_waits(table, findings, NO_LEADER, is_gray=False)
    _check_diverged_members(table, findings)
    outages = list(dns_outages.leadership_outages(table))
    overdue = [(wait.since, wait.until) for wait in compared(table).missed]
    dns_outages.add_warnings(table, findings, NO_LEADER, outages, table.run.convergence_ns, overdue)
    _add_refused_outages(table, findings, Intervals(overdue))
    stats |= {**failovers.stats(table), **run_stats.stats(table)}
    untested = None if was_tested(stats) else "no majority stayed healthy for long enough to elect a leader"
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
            message = f"no replica took over for {format_duration(length_s)}"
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
    own = findings.add_sums(compared(table).only(lambda wait: _is_gray(table, wait) == is_gray))
    for wait in own.missed:
        if not is_gray and (leader := _steady_leader(table, wait)):
            _report_stragglers(table, findings, leader, wait)
        else:
            _report_violation(table, findings, kind, wait)
    stats = {
        "deadline_s": seconds(table.run.convergence_ns),
        **_count_periods(table, is_gray),
        "longest_without_leader_s": own.longest_s,
    }
    kinds = [kind] if is_gray else [kind, NOT_FOLLOWING]
    return stats, findings.undecided(own.reasons("did not agree on a leader"), *kinds)


def _count_periods(table: Table, is_gray: bool) -> dict[str, int]:
    """Counts the periods with one healthy majority, by the keys of `PERIOD_LABELS`. `windows` is the total."""
    counts = dict.fromkeys(["windows", *PERIOD_LABELS], 0)
    for since, until, majority in certain_majority(table).within(table.started_at, table.stopping_at):
        if majority and majority.is_gray == is_gray:
            counts["windows"] += 1
            if until - since > deadline_ns(table.run, majority):
                counts["reached_deadline"] += 1
            elif agreed(table, "sure", "may").overlapping(since, until):
                counts["short_with_leader"] += 1
            else:
                counts["short"] += 1
    return counts


def was_tested(stats: Mapping[str, float]) -> bool:
    """Returns True if some healthy majority had a leader, or lasted long enough to require one."""
    return stats["windows"] > stats["short"]


def _is_gray(table: Table, wait: GapPiece) -> bool:
    """Returns True if a gray failure could interfere with the healthy majority at any time during a wait."""
    parts = certain_majority(table).within(wait.since, wait.until)
    return any(majority.is_gray for _, _, majority in parts if majority)


# ---- boots and recoveries --------------------------------------------------------------------------------------------


def _slow_boots(table: Table) -> Iterator[Reason]:
    """Yields an inconclusive reason for each server that ran past the boot deadline without reporting its state."""
    deadline = f"boot deadline {seconds(table.run.boot_deadline_ns)} s"
    hosts = list(table.run.ensemble) if table.group is None else table.run.voters
    for host in hosts:
        if boot_ns := max((boot.counted.length_ns for boot in boots(table, host) if boot.is_overdue), default=0):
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
                    seen &= gave_up(table, host)
            if seen:
                return True
    return False


def _after_last_fault(table: Table, phase: str) -> Iterator[Span]:
    """Yields, for each occurrence of a phase, the span from its last fault, membership change or repair to its end."""
    starts = [step.first for fault in table.faults for step in fault.steps if step.first.value.step == "start"]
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


def _steady_leader(table: Table, wait: GapPiece) -> str | None:
    """Returns the leader if a wait missed its deadline only because some members did not follow it, or else None.

    The wait may include an election of up to half the deadline.
    """
    hosts, time = wait.gap.hosts, wait.overdue_at
    claiming = [host for host in hosts if time in table.when("leads", "established", of=host).recorded]
    if len(claiming) != 1 or claiming[0] not in leaders(table).at(time) or not _stragglers(table, claiming[0], wait):
        return None
    leaderless_ns = sum(
        until - since for since, until, led in leaders(table).within(wait.since, wait.until) if not led & hosts
    )
    return claiming[0] if 2 * leaderless_ns <= wait.deadline_ns else None


def _stragglers(table: Table, leader: str, wait: GapPiece) -> list[str]:
    """Returns the members that had to follow `leader` when a wait's deadline passed, but did not do so steadily."""
    since, time = wait.since, wait.overdue_at
    hosts = []
    for host in sorted(wait.gap.hosts - {leader}, key=table.run.sid):
        is_excused = time in table.when("undecided", of=host).may | head_starts(table).get(host, Intervals())
        parts = parties(table, "recorded").within(since, time + 1)
        follows = [host in dict(led).get(leader, ()) for _, _, led in parts]
        has_dropped_out = any(before and not after for before, after in pairwise(follows))
        if not is_excused and (has_dropped_out or not follows[-1]):
            hosts.append(host)
    return hosts


def _report_stragglers(table: Table, findings: Findings, leader: str, wait: GapPiece) -> None:
    """Adds a `not-following` violation for the members that did not follow a leader which had a quorum without them."""
    time, hosts = wait.overdue_at, _stragglers(table, leader, wait)
    restarted = [span for host in hosts for span in restarts.rejoining(table, host).overlapping(time, time + 1)]
    # The finding covers the head start too, because the member was already missing then.
    formed_at, _, _ = certain_majority(table).within(table.started_at, time + 1)[-1]
    agreed_at = max([formed_at, *(end for _, end in converged(table, "sure", "may").within(0, wait.since))])
    since = min(wait.since, max(agreed_at, min((start for start, _ in restarted), default=wait.since)))
    duration_s = seconds(wait.until - since)
    length = format_duration(duration_s)
    deadline = wait.describe_deadline()
    if since < wait.since:
        deadline += f", counted from {wait.since / 1e9:.1f} s"
    edges = table.ops_around(since, wait.until)
    is_restart = len(restarted) == len(hosts)
    message = (
        f"{join_with_and(hosts)} did not follow {leader} for {length}"
        f"{' after a restart' if is_restart else ''} ({deadline}; from op {edges[0]}): "
        f"{_describe(table, [leader, *hosts], time)}{_describe_errors(table, hosts, wait)}"
    )
    ops = [*edges, *(report.index for host in (leader, *hosts) if (report := table.report_at(host, time)))]
    numbers: dict[str, Any] = {
        "leaders": 1,
        "restarted": 1 if is_restart else None,
        "recovered_s": seconds(wait.until) if _was_elected(table, wait) else None,
    }
    advice = _boot_advice(table, hosts) if is_restart else ""
    if stale := marked_leaders.describe_stale_labels(table, time):
        message = f"{stale}, for {length} ({deadline})"
        advice, numbers["stale_label"] = marked_leaders.STALE_LABEL_ADVICE, 1
    is_guess = "deadline" in table.run.inferred
    finding = findings.new_miss(NOT_FOLLOWING, message, ops, wait, duration_s=duration_s, **numbers)
    finding.servers, finding.since, finding.leader, finding.advice = sorted(hosts), since, leader, advice
    findings.append(finding, (), is_tolerated=is_guess)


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


def _describe_errors(table: Table, hosts: list[str], wait: GapPiece) -> str:
    """Returns a clause for each host that kept logging an error during a wait, such as "; n1 kept logging '...'"."""
    text = ""
    for host in hosts:
        if errors := reported_errors.recurring_errors(table.record.remarks, host, wait.since, wait.until):
            text += f"; {host} kept logging {reported_errors.quote(errors)}"
    return text


def _report_violation(table: Table, findings: Findings, kind: ViolationType, wait: GapPiece) -> None:
    """Adds a violation for an overdue wait for a leader, describing each server's state when the deadline passed."""
    time, members = wait.overdue_at, sorted(wait.gap.hosts, key=table.run.sid)
    now, gray = conditions(table, "sure").at(time), gray_faults.faults_near_majority(table, wait)
    is_apart = now.majority is not None and not now.majority.gray
    leading = [host for host in members if time in table.when("established", of=host).recorded]
    if is_apart:
        roles = _describe_members(table, members, leading, time)
    else:
        roles = _describe(table, sorted(now.voters, key=table.run.sid), time)
    problem = "did not agree on a leader" if is_apart else "had no leader"
    leaderships = brief(table, "sure", "may").overlapping(wait.since, wait.until)
    collapsed = sum(1 for span in leaderships if not primary_stays(table, *span))
    if collapsed:
        problem = "had no stable leader"
        roles = f"{plural(collapsed, 'leader')} lost leadership within {seconds(table.run.detection_ns)} s; {roles}"
    failover = _failover_numbers(now, wait.gap.hosts) if isinstance(now, PrimaryConditions) else {}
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
        "brief_leaders": collapsed or None,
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
    findings.add_miss(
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


def _was_elected(table: Table, wait: GapPiece) -> bool:
    """Returns True if a wait ended because a leader was elected or a replica was promoted."""
    promotions = (since for _, extent in table.rows("primary") for since, _ in extent.sure)
    return (wait.until in wait.gap.maybe_met and not _ended_with_majority(table, wait)) or wait.until in promotions


def _ended_with_majority(table: Table, wait: GapPiece) -> bool:
    return certain_majority(table).at(wait.until) != certain_majority(table).at(wait.since)


def _ending(table: Table, wait: GapPiece) -> str:
    """Returns a phrase that says how a wait ended, such as "until a leader was elected"."""
    if _was_elected(table, wait):
        return "until a leader was elected"
    if wait.until == table.checked_until:
        return "until the history ended"
    return "until the majority changed" if _ended_with_majority(table, wait) else "possibly longer"


def _describe_members(table: Table, members: list[str], leading: list[str], time: int) -> str:
    """Describes why `members` had no common leader at `time`: none or several led, or some did not follow."""
    if len(leading) != 1:
        head = f"{len(leading)} of them claim to be leader" if leading else "none of them is leader"
        return f"{head}: {_describe(table, members, time)}"
    followers = dict(parties(table, "recorded").at(time)).get(leading[0], frozenset(leading))
    others = [host for host in members if host not in followers and time not in table.when("undecided", of=host).may]
    if not others:
        return _describe(table, leading, time)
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
    levels=ALWAYS_WARNING,
    requires=Requirement(lambda table, _: table.run.replication, "the system has no primary with replicas"),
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
        **PERIOD_LABELS,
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
