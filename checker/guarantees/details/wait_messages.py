"""Turns an overdue wait for a leader into a finding."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from onethrone.checker.analysis import reported_errors
from onethrone.checker.deadlines.comparison import GapPiece
from onethrone.checker.deadlines.leaders import brief, head_starts, primary_stays
from onethrone.checker.facts import replicas, restarts
from onethrone.checker.facts.conditions import (
    PrimaryConditions,
    certain_majority,
    conditions,
    converged,
    leaders,
    parties,
)
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.guarantees.details.convergence_types import (
    NO_LEADER,
    NOT_FOLLOWING,
    STALE_LABEL_HINT,
    describe_obstacle,
)
from onethrone.checker.interface import ViolationType
from onethrone.checker.model.results import format_duration, seconds
from onethrone.checker.text.plural import join_with_and
from onethrone.checker.violations import gray_faults
from onethrone.checker.violations.findings import Findings


def steady_leader(table: Table, wait: GapPiece) -> str | None:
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
    """Returns the members that had to follow `leader` when a wait's deadline passed, but did not.

    If all of them did at that moment, it returns those that had dropped out during the wait. That alone does not single
    out a member, because every follower drops out when the leader is elected again.
    """
    time, absent, unsteady = wait.overdue_at, [], []
    parts = parties(table, "recorded").within(wait.since, time + 1)
    for host in sorted(wait.gap.hosts - {leader}, key=table.run.sid):
        if time in table.when("undecided", of=host).may | head_starts(table).get(host, Intervals()):
            continue
        follows = [host in dict(led).get(leader, ()) for _, _, led in parts]
        if not follows[-1]:
            absent.append(host)
        elif any(before and not after for before, after in pairwise(follows)):
            unsteady.append(host)
    return absent or unsteady


def report_stragglers(table: Table, findings: Findings, leader: str, wait: GapPiece) -> None:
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
        f"{' after a restart' if is_restart else ''} ({deadline}){_describe_errors(table, hosts, wait)}"
    )
    ops = [*edges, *(report.index for host in (leader, *hosts) if (report := table.report_at(host, time)))]
    numbers: dict[str, Any] = {
        "leaders": 1,
        "restarted": 1 if is_restart else None,
        "recovered_s": seconds(wait.until) if _was_elected(table, wait) else None,
    }
    is_guess = "deadline" in table.run.inferred
    finding = findings.new_miss(NOT_FOLLOWING, message, ops, wait, duration_s=duration_s, **numbers)
    finding.servers, finding.since, finding.leader = sorted(hosts), since, leader
    if stale := replicas.with_stale_label(table, time):
        finding.message = f"{join_with_and(stale)} kept the leader's label for {length} after {leader} had gained it"
        finding.numbers["stale_label"], finding.advice = 1, STALE_LABEL_HINT
    findings.append(finding, (), is_tolerated=is_guess)


def _describe_errors(table: Table, hosts: list[str], wait: GapPiece) -> str:
    """Returns a clause for each host that kept logging an error during a wait, such as "; n1 kept logging '...'"."""
    text = ""
    for host in hosts:
        if errors := reported_errors.recurring_errors(table.record.remarks, host, wait.since, wait.until):
            text += f"; {host} kept logging {reported_errors.quote(errors)}"
    return text


def report_violation(table: Table, findings: Findings, kind: ViolationType, wait: GapPiece) -> None:
    """Adds a violation for an overdue wait for a leader."""
    time, members = wait.overdue_at, sorted(wait.gap.hosts, key=table.run.sid)
    now, gray = conditions(table, "sure").at(time), gray_faults.faults_near_majority(table, wait)
    leading = [host for host in members if time in table.when("established", of=host).recorded]
    leaderships = brief(table, "sure", "may").overlapping(wait.since, wait.until)
    collapsed = sum(1 for span in leaderships if not primary_stays(table, *span))
    failover = _failover_numbers(now, wait.gap.hosts) if isinstance(now, PrimaryConditions) else {}
    lost = now.majority.primary if "eligible" in failover and now.majority else None
    if lost:
        outage = f"no replica took over from {lost}"
    elif collapsed:
        outage = f"{join_with_and(members)} had no stable {table.run.words.leader}"
    else:
        outage = f"{join_with_and(members)} did not agree on a {table.run.words.leader}"
    message = f"{outage} for {wait.describe_length()} ({wait.describe_deadline()})"
    if gray:
        message = f"with {gray_faults.describe(gray)}, {message}"
    if obstacle := describe_obstacle(failover):
        message += f"; the configuration makes failover impossible: {obstacle}"
    if table.run.replication:
        message += _describe_errors(table, members, wait)
    edges = table.ops_around(wait.since, wait.until)
    ops = [*edges, *(report.index for host in members if (report := table.report_at(host, time)))]
    numbers: dict[str, Any] = {
        "brief_leaders": collapsed or None,
        "leaders": len(leading) or None,
        "recovered_s": seconds(wait.until) if _was_elected(table, wait) else None,
    }
    numbers.update(failover)
    lingering = None if lost or kind is not NO_LEADER else _lingering_leader(table, leading, time)
    if lingering:
        numbers["replaced"] = 1
    option = table.run.inferred.get("deadline")
    finding = findings.add_miss(
        kind, message, ops, wait, gray, leader=lost or lingering, is_tolerated=bool(option), **numbers
    )
    if lingering:
        finding.advice = "Make a leader step down when it loses its majority, or learns of a newer leader"
    if option:
        finding.advice = f"Onethrone only guessed this deadline. Set {option}, and a later failover fails the run"


def _lingering_leader(table: Table, leading: list[str], time: int) -> str | None:
    """Returns the old leader if the two servers `leading` at `time` are a leader and its successor, or else None."""
    if len(leading) != 2:
        return None
    began = {host: table.when("established", of=host).recorded.overlapping(time, time + 1)[0][0] for host in leading}
    old, new = sorted(leading, key=began.__getitem__)
    # Two servers that won at about the same time are rivals, and neither has replaced the other.
    return old if began[new] - began[old] > table.run.detection_ns else None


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


def _was_elected(table: Table, wait: GapPiece) -> bool:
    """Returns True if a wait ended because a leader was elected or a replica was promoted."""
    promotions = (since for _, extent in table.rows("primary") for since, _ in extent.sure)
    return (wait.until in wait.gap.maybe_met and not _ended_with_majority(table, wait)) or wait.until in promotions


def _ended_with_majority(table: Table, wait: GapPiece) -> bool:
    return certain_majority(table).at(wait.until) != certain_majority(table).at(wait.since)
