"""The proofs of missed bounds: no leader, no write, a member that stays behind, and a leader without a quorum.

The faults that matter are those in force from the start of a wait until its bound runs out.  If none is left by then,
they are the faults that led up to it.
"""

from __future__ import annotations

from collections import Counter

from onethrone.checker import gray_faults
from onethrone.checker.guarantees.convergence import describe_obstacle
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.harness.report.causes.lines import Diagnosis, ExplanationLine, Scope, elected_line, quote
from onethrone.harness.report.causes.record import SLACK_NS, Group, settled
from onethrone.harness.report.election_text import describe_activity
from onethrone.harness.report.formatting import duration
from onethrone.nemesis.formatting import join_names


def _span(violation: Violation) -> tuple[int, int]:
    since, until = (violation.time if time is None else time for time in (violation.since, violation.until))
    return since, until


def _scope(group: Group, violation: Violation, hosts: list[str] | None = None) -> Scope:
    since, deadline = _span(violation)[0], violation.time
    lasting = [impact for impact in group.record.faults.during(deadline, deadline) if impact.since <= since + SLACK_NS]
    is_hard = any(impact.down or impact.paused or impact.cut_links for impact in lasting)
    is_gray = any("class" in fault for fault in violation.faults)
    return Scope(hosts or group.voters, since if is_hard or is_gray else group.unrest_before(since), deadline)


def _leaders(group: Group, violation: Violation) -> list[str]:
    return [host for host in violation.servers if group.leading_at(violation.time, host)]


def _ending(group: Group, violation: Violation, outcome: str) -> ExplanationLine:
    """The end of a wait is often no recovery: the faults changed, or the run was over."""
    since, until = _span(violation)
    if not outcome:
        is_over = group.is_over(until + SLACK_NS) or until >= group.timeline.now - SLACK_NS
        outcome = f"the {'run' if is_over else 'checked period'} ends without a recovery"
    deadline = f" (deadline: {violation.numbers['deadline_s']:g} s)" if "deadline_s" in violation.numbers else ""
    return ExplanationLine(until, f"After {duration(until - since)}{deadline}, {outcome}")


# ---- no leader -------------------------------------------------------------------------------------------------------


def no_leader(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A healthy majority without a common leader, or replicas that nobody promoted."""
    (since, until), hosts, leader = _span(violation), join_names(violation.servers), group.words.leader
    leaders = _leaders(group, violation)
    states = {host: group.state_at(host, violation.time) for host in violation.servers}
    stuck = [host for host, state in states.items() if not (settled(state) and group.leader_of(state) in leaders)]
    stuck = leaders if leaders[1:] else stuck or violation.servers
    start = f"From here on, {hosts} are a healthy majority"
    if group.timeline.has_roster:
        start += f" (the voters are {join_names(group.timeline.voters_at(violation.time))})"
    if violation.leader:
        obstacle = describe_obstacle(violation.numbers)
        why = f"No replica took over from {violation.leader}"
        if "recovered_s" in violation.numbers:
            why += " before the deadline"
        why += f". The configuration makes a failover impossible: {obstacle}" if obstacle else ""
        start = f"From here on, {hosts} {'are' if violation.servers[1:] else 'is'} healthy, so a failover should happen"
    elif "replicas" in violation.numbers:
        why, start = _stall(group, violation, leaders, stuck), f"From here on, {hosts} can reach each other"
    else:
        why = _stall(group, violation, leaders, stuck)
    winner = group.leadership_at(until + SLACK_NS) if "recovered_s" in violation.numbers else None
    outcome = f"there is a {leader} again" if "recovered_s" in violation.numbers else ""
    outcome += f" ({winner.host})" if winner and group.timeline.until(winner) >= until else ""
    lines = [ExplanationLine(since, start), _ending(group, violation, outcome)]
    activity = None if violation.leader else _activity_line(group, stuck[0], since, violation.time, until)
    return Diagnosis(why, [*lines, activity], (since, until), servers=stuck, scope=_scope(group, violation))


def _stall(group: Group, violation: Violation, leaders: list[str], stuck: list[str]) -> str:
    """What the servers were doing when the bound ran out."""
    leader, hosts = group.words.leader, join_names(stuck)
    followed = {group.leader_of(group.state_at(host, violation.time)) for host in stuck}
    gray = ""
    if any("class" in fault for fault in violation.faults):
        gray = f", while there was {gray_faults.describe(violation.faults, briefly=True)}"
    removals = (group.timeline.roster.changes.get(fault.get("change", "")) for fault in violation.faults)
    gray += "".join(f". The removed member {each.step.host} was still running" for each in removals if each)
    if brief := int(violation.numbers.get("brief_leaders", 0)):
        times = plural(brief, "time")
        return f"{join_names(violation.servers)} elected a {leader} {times}, but quickly lost it each time{gray}"
    if leaders[1:]:
        names = join_names(leaders)
        return f"{names} were {group.words.leaders} at the same time, although they could reach each other{gray}"
    if leaders:
        return f"{hosts} could reach the {leader}, {leaders[0]}, but did not follow it{gray}"
    if len(followed) == 1 and (absent := followed.pop()) and absent not in violation.servers:
        return f"{hosts} still considered {absent} the {leader} and did not elect a new one{gray}"
    return f"{join_names(violation.servers)} could reach each other, but did not agree on a {leader}{gray}"


def _activity_line(group: Group, host: str, since: int, deadline: int, until: int) -> ExplanationLine | None:
    """What a server mostly did until the bound ran out.  Only the whole wait shows whether TCP held it up."""
    give_ups = group.stretches.give_ups(host, since + SLACK_NS, deadline)
    if give_ups[1:]:
        reason = Counter(report.reason for report in give_ups).most_common(1)[0][0]
        state = next(report for report in give_ups if report.reason == reason)
        return ExplanationLine(
            deadline,
            f"The deadline passes. By now, {host} has restarted the election {len(give_ups)} times{quote(state)}",
            state.op,
            host,
        )
    activities = group.stretches.activities(host, since, deadline)
    if (activity := max(activities, key=lambda each: each.duration_ns, default=None)) is None:
        return None
    doing = describe_activity(activity._replace(faults=(), backoff_ns=0), group.words)
    text = f"The deadline passes. Up to this point, {host} {doing}"
    if backoff_ns := max(each.backoff_ns for each in (activity, *group.stretches.activities(host, since, until))):
        text += f". When the fault ended, the next TCP retransmission was up to {duration(backoff_ns)} away"
    return ExplanationLine(deadline, text, activity.state.op, host)


def stale_leader(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A leader that had no quorum for longer than the bound."""
    host, (since, until) = violation.servers[0], _span(violation)
    leadership = group.leadership_at(since, host)
    end = leadership.ended_by if leadership else None
    is_healed = any(op.process == "nemesis" and op.time >= violation.time for op in proof)
    outcome = f"{host} is still the {group.words.leader}"
    if end and end.time <= until + SLACK_NS and not (is_healed and end.is_report) and not group.is_over(end.time):
        outcome = f"{host} steps down{quote(end)}" if end.is_report else f"{host} goes down without having stepped down"
    rivals = [other for other in group.leaderships if since <= other.since <= until and other.host != host]
    lines = [
        ExplanationLine(since, f"From here on, {host} has no quorum", host=host),
        _ending(group, violation, outcome),
        *(elected_line(group, rival, f", while {host} has not stepped down") for rival in rivals[:1]),
    ]
    why = f"{host} lost its quorum, but did not step down before the deadline"
    return Diagnosis(why, lines, (since, until), scope=Scope(group.voters, violation.time, violation.time))


# ---- clients that wait -----------------------------------------------------------------------------------------------


def not_serving(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A healthy majority that acknowledged no write."""
    (since, until), leaders = _span(violation), _leaders(group, violation)
    why = f"{join_names(violation.servers)} could reach each other, but no write succeeded"
    if len(leaders) == 1:
        why = f"{leaders[0]} was the {group.words.leader} of a healthy majority, but no write succeeded"
    outcome = "a write succeeds" if "recovered_s" in violation.numbers else ""
    lines = [
        ExplanationLine(since, "From here on, no write succeeds", proof[0].index),
        _ending(group, violation, outcome),
    ]
    return Diagnosis(why, lines, (since, until), servers=leaders, scope=_scope(group, violation))


def did_not_reconnect(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """The application's client did not find the primary."""
    (since, until), via = _span(violation), proof[0].via
    leadership = group.leadership_at(since + SLACK_NS)
    primary = leadership.host if leadership else f"the {group.words.leader}"
    outcome = "a write succeeds" if "recovered_s" in violation.numbers else ""
    lines = [
        ExplanationLine(
            since, f"From here on, {primary} accepts writes, but no write through {via} succeeds", proof[0].index
        ),
        _ending(group, violation, outcome),
    ]
    why = (
        f"Writes through {via} failed although {primary} was accepting writes. "
        "Check how that address is redirected after a failover"
    )
    return Diagnosis(why, lines, (since, until), scope=_scope(group, violation))


def not_caught_up(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A member that rejoined, and yet did not serve.  That may have begun long before the final reads."""
    host, (since, until) = violation.servers[0], _span(violation)
    served = max((time for time in group.record.served[host] if time <= since), default=since)
    outcome = f"{host} has caught up" if "recovered_s" in violation.numbers else ""
    lines = [
        ExplanationLine(
            since,
            f"From here on, all faults are healed, but {host} does not serve the data that the other servers have",
            host=host,
        ),
        _ending(group, violation, outcome),
        ExplanationLine(served, f"{host} responds to a client for the last time before it falls behind", host=host)
        if served < since
        else None,
    ]
    why = f"{host} rejoined the cluster, but did not catch up with the other servers"
    scope = Scope([host], group.unrest_before(served), since)
    return Diagnosis(why, lines, (served, until), scope=scope)
