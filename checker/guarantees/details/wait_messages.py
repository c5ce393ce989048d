"""Turns an overdue wait for a leader into a finding: what each server was doing, and what to change."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from typing import Any, Final

from onethrone.checker.analysis import reported_errors, undeclared_roles
from onethrone.checker.deadlines.comparison import GapPiece
from onethrone.checker.deadlines.leaders import brief, head_starts, primary_stays
from onethrone.checker.facts import restarts
from onethrone.checker.facts.conditions import (
    PrimaryConditions,
    certain_majority,
    conditions,
    converged,
    leaders,
    parties,
)
from onethrone.checker.facts.fact import ON_LINKS
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.guarantees.details.convergence_types import (
    NO_LEADER,
    NOT_FOLLOWING,
    describe_obstacle,
)
from onethrone.checker.interface import ViolationType
from onethrone.checker.model.results import format_duration, seconds
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.violations import gray_faults
from onethrone.checker.violations.findings import Findings


class WaitWording:
    """The words that depend on who runs the servers. These defaults are for servers that Onethrone starts itself."""

    def boot_advice(self, table: Table, hosts: list[str]) -> str:
        """Returns what to change if these restarted servers were merely slow to start."""
        return (
            f"If {join_with_and(hosts)} only {'needs' if len(hosts) == 1 else 'need'} longer to start, allow more "
            f"than {seconds(table.run.boot_deadline_ns):g} s with --start-timeout"
        )

    def stale_label(self, table: Table, time: int) -> tuple[str, str] | None:
        """Returns a clause and advice if a deposed leader was still advertised as the leader at `time`, in ns."""
        return None


USUAL_WORDING: Final = WaitWording()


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


def report_stragglers(table: Table, findings: Findings, leader: str, wait: GapPiece, wording: WaitWording) -> None:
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
    may_be_slow = is_restart and not any(_met_fault_while_rejoining(table, host, time) for host in hosts)
    advice = wording.boot_advice(table, hosts) if may_be_slow else ""
    if stale := wording.stale_label(table, time):
        clause, advice = stale
        message, numbers["stale_label"] = f"{clause}, for {length} ({deadline})", 1
    is_guess = "deadline" in table.run.inferred
    finding = findings.new_miss(NOT_FOLLOWING, message, ops, wait, duration_s=duration_s, **numbers)
    finding.servers, finding.since, finding.leader, finding.advice = sorted(hosts), since, leader, advice
    findings.append(finding, (), is_tolerated=is_guess)


def _met_fault_while_rejoining(table: Table, host: str, time: int) -> bool:
    """Returns True if a network or DNS fault affected a server between its restart and `time`, in ns.

    That fault is then a likelier reason for its absence than a slow start.
    """
    ((restarted_at, _),) = restarts.rejoining(table, host).overlapping(time, time + 1)
    effects = (extent for fact, extent in table.rows(*ON_LINKS) if host in (fact.host, fact.peer))
    return any(extent.sure.touches(restarted_at, time) for extent in effects)


def _describe_errors(table: Table, hosts: list[str], wait: GapPiece) -> str:
    """Returns a clause for each host that kept logging an error during a wait, such as "; n1 kept logging '...'"."""
    text = ""
    for host in hosts:
        if errors := reported_errors.recurring_errors(table.record.remarks, host, wait.since, wait.until):
            text += f"; {host} kept logging {reported_errors.quote(errors)}"
    return text


def report_violation(
    table: Table, findings: Findings, kind: ViolationType, wait: GapPiece, wording: WaitWording
) -> None:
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
    was_elected = _was_elected(table, wait)
    numbers: dict[str, Any] = {
        "brief_leaders": collapsed or None,
        "leaders": len(leading) or None,
        "recovered_s": seconds(wait.until) if was_elected else None,
    }
    # A server that has not changed its state since its restart may only be loading its data.
    loading = [host for host in members if not leading and _is_unchanged_since_restart(table, host, time)]
    advice = wording.boot_advice(table, loading) if loading and not table.run.replication else ""
    if not advice and not was_elected:  # members that elected a leader in the end were a quorum all along
        advice = undeclared_roles.advice_on_missing_leader(table, members, time) or ""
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
