"""Explains missed deadlines: no leader, no successful write, a lagging member, and a leader without a quorum.

The relevant faults are those that were active from the start of the wait until its deadline. If no fault lasted that
long, the faults that led up to the wait are relevant too.
"""

from __future__ import annotations

from collections import Counter

from onethrone.checker import gray_faults
from onethrone.checker.guarantees.convergence import describe_obstacle
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import ViolationRecord
from onethrone.harness.report.causes.lines import Diagnosis, ExplanationLine, Scope, elected_line, reason_suffix
from onethrone.harness.report.causes.record import SLACK_NS, Group, is_settled
from onethrone.harness.report.election_text import describe_time_spent
from onethrone.harness.report.formatting import duration
from onethrone.nemesis.formatting import join_names


def _span(violation: ViolationRecord) -> tuple[int, int]:
    """Returns when the violation's wait began and ended. A missing time is replaced with the violation's time."""
    since, until = (violation.time if time is None else time for time in (violation.since, violation.until))
    return since, until


def _scope(group: Group, violation: ViolationRecord, hosts: list[str] | None = None) -> Scope:
    """Returns where to look for the faults behind a missed deadline: on `hosts` (default: all voters).

    The period is the wait up to the deadline. It also covers the preceding faults, unless the violation names a gray
    failure, or a kill, pause or partition lasted for the whole period.
    """
    since, deadline = _span(violation)[0], violation.time
    lasting = [impact for impact in group.record.faults.during(deadline, deadline) if impact.since <= since + SLACK_NS]
    is_hard = any(impact.down or impact.paused or impact.blocked_links for impact in lasting)
    is_gray = any("class" in fault for fault in violation.faults)
    return Scope(hosts or group.voters, since if is_hard or is_gray else group.start_of_faults_before(since), deadline)


def _leaders(group: Group, violation: ViolationRecord) -> list[str]:
    """Returns those of the violation's servers that were leader when the deadline passed."""
    return [host for host in violation.servers if group.leading_at(violation.time, host)]


def _ending_line(group: Group, violation: ViolationRecord, outcome: str | None) -> ExplanationLine:
    """Returns the line for the end of a wait, with its duration, its deadline and `outcome`.

    If `outcome` is None, the line says that there was no recovery: the run ended, or the faults changed.
    """
    since, until = _span(violation)
    waited = duration(until - since)
    if "deadline_s" in violation.numbers:
        waited += f" (the deadline was {violation.numbers['deadline_s']:g} s)"
    if outcome is not None:
        return ExplanationLine(until, f"After {waited}, {outcome}")
    text = f"The cluster still has not recovered after {waited}"
    if group.is_over(until + SLACK_NS) or until >= group.timeline.now - SLACK_NS:
        text += ". The run ends here"
    return ExplanationLine(until, text)


# ---- no leader -------------------------------------------------------------------------------------------------------


def no_leader(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains why a healthy majority did not agree on a leader in time, or why no replica was promoted."""
    (since, until), hosts, leader = _span(violation), join_names(violation.servers), group.words.leader
    leaders = _leaders(group, violation)
    states = {host: group.state_at(host, violation.time) for host in violation.servers}
    stuck = [host for host, state in states.items() if not (is_settled(state) and group.leader_of(state) in leaders)]
    if len(leaders) > 1:
        stuck = leaders
    elif not stuck:
        stuck = violation.servers
    start = f"From here on, {hosts} are a healthy majority"
    if group.timeline.shows_membership:
        start += f" (the voters are {join_names(group.timeline.voters_at(violation.time))})"
    if violation.leader:
        obstacle = describe_obstacle(violation.numbers)
        why = f"No replica took over from {violation.leader}"
        if "recovered_s" in violation.numbers:
            why += " before the deadline"
        if obstacle:
            why += f". The configuration makes a failover impossible: {obstacle}"
        verb = "are" if len(violation.servers) > 1 else "is"
        start = f"From here on, {hosts} {verb} healthy, so a failover should happen"
    elif "replicas" in violation.numbers:
        why, start = _describe_stall(group, violation, leaders, stuck), f"From here on, {hosts} can reach each other"
    else:
        why = _describe_stall(group, violation, leaders, stuck)
    outcome = None
    if "recovered_s" in violation.numbers:
        outcome = f"there is a {leader} again"
        winner = group.leadership_at(until + SLACK_NS)
        if winner and group.timeline.until(winner) >= until:
            outcome += f" ({winner.host})"
    lines = [ExplanationLine(since, start), _ending_line(group, violation, outcome)]
    activity = None if violation.leader else _activity_line(group, stuck[0], since, violation.time, until)
    return Diagnosis(why, [*lines, activity], (since, until), servers=stuck, scope=_scope(group, violation))


def _describe_stall(group: Group, violation: ViolationRecord, leaders: list[str], stuck: list[str]) -> str:
    """Returns a sentence that says how the election was stuck when the deadline passed.

    `leaders` are the servers that were leader at that time, and `stuck` are the servers that had not converged.
    """
    leader, hosts = group.words.leader, join_names(stuck)
    followed = {group.leader_of(group.state_at(host, violation.time)) for host in stuck}
    removals = (group.timeline.membership_history.changes.get(fault.get("change", "")) for fault in violation.faults)
    gray = "".join(f". The removed member {removal.step.host} was still running" for removal in removals if removal)
    classes = [fault["class"] for fault in violation.faults if "class" in fault]
    if classes and not (gray and classes[0] == gray_faults.REMOVED_SERVER):
        gray = f". This happened with {gray_faults.describe(violation.faults, briefly=True)}{gray}"
    if brief := int(violation.numbers.get("brief_leaders", 0)):
        times = plural(brief, "time")
        return f"{join_names(violation.servers)} elected a {leader} {times}, but quickly lost it each time{gray}"
    if len(leaders) > 1:
        names = join_names(leaders)
        return f"{names} were {group.words.leaders} at the same time, although they could reach each other{gray}"
    if leaders:
        sentence = f"{hosts} could reach the {leader}, {leaders[0]}, but did not follow it"
        if leaders[0] in stuck:  # no single follower could be blamed
            sentence = f"{leaders[0]} was the {leader} and was reachable, but the cluster did not converge on it"
        return sentence + gray
    if len(followed) == 1 and (absent := followed.pop()) and absent not in violation.servers:
        return f"{hosts} still considered {absent} the {leader} and did not elect a new one{gray}"
    if len(violation.servers) == 1:
        return f"{violation.servers[0]} was a majority by itself, but did not become the {leader}{gray}"
    return f"{join_names(violation.servers)} could reach each other, but did not agree on a {leader}{gray}"


def _activity_line(group: Group, host: str, since: int, deadline: int, until: int) -> ExplanationLine | None:
    """Returns a line on what the host mostly did from `since` to `deadline`, or None if that is unknown.

    `until` is the end of the whole wait, which is needed to tell whether TCP backoff delayed the host.
    """
    give_ups = group.outage_analyzer.give_ups(host, since + SLACK_NS, deadline)
    if len(give_ups) > 1:
        reason = Counter(report.reason for report in give_ups).most_common(1)[0][0]
        state = next(report for report in give_ups if report.reason == reason)
        text = f"The deadline passes. By now, {host} has restarted the election {len(give_ups)} times"
        return ExplanationLine(deadline, text + reason_suffix(state), state.op, host)
    activities = group.outage_analyzer.activities(host, since, deadline)
    if (activity := max(activities, key=lambda each: each.duration_ns, default=None)) is None:
        return None
    doing = describe_time_spent(activity._replace(faults=(), backoff_ns=0), group.words)
    text = f"The deadline passes. While the cluster was stuck, {host} {doing}"
    if backoff_ns := max(each.backoff_ns for each in (activity, *group.outage_analyzer.activities(host, since, until))):
        text += f". TCP backoff may have stalled connections for up to {duration(backoff_ns)} after the fault ended"
    return ExplanationLine(deadline, text, activity.state.op, host)


def not_following(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains members that did not follow a leader, which had a quorum without them."""
    (since, until), hosts = _span(violation), join_names(violation.servers)
    leader = f"the {group.words.leader}, {violation.leader}"
    why = f"{hosts} could reach {leader}, but did not follow it"
    if "restarted" in violation.numbers:
        why = f"{hosts} restarted, but did not rejoin in time. {violation.leader} was the {group.words.leader}"
    outcome = None
    if "recovered_s" in violation.numbers:
        outcome = f"every member follows the {group.words.leader} again"
    lines = [
        ExplanationLine(since, f"From here on, {hosts} should follow {leader}"),
        _ending_line(group, violation, outcome),
        _activity_line(group, violation.servers[0], since, violation.time, until),
    ]
    return Diagnosis(why, lines, (since, until), servers=violation.servers, scope=_scope(group, violation))


def stale_leader(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a leader that lost its quorum and did not step down before the deadline."""
    host, (since, until) = violation.servers[0], _span(violation)
    leadership = group.leadership_at(since, host)
    end = leadership.ended_by if leadership else None
    is_healed = any(op.process == "nemesis" and op.time >= violation.time for op in proof)
    outcome = f"{host} is still the {group.words.leader}"
    if end and end.time <= until + SLACK_NS and not (is_healed and end.is_report) and not group.is_over(end.time):
        outcome = (
            f"{host} steps down{reason_suffix(end)}"
            if end.is_report
            else f"{host} goes down without having stepped down"
        )
    rivals = [other for other in group.leaderships if since <= other.since <= until and other.host != host]
    lines = [
        ExplanationLine(since, f"From here on, {host} has no quorum", host=host),
        _ending_line(group, violation, outcome),
        *(elected_line(group, rival, f", while {host} has not stepped down") for rival in rivals[:1]),
    ]
    why = f"{host} lost its quorum, but did not step down before the deadline"
    return Diagnosis(why, lines, (since, until), scope=Scope(group.voters, violation.time, violation.time))


# ---- clients that wait -----------------------------------------------------------------------------------------------


def not_serving(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a period in which a healthy majority acknowledged no write before the deadline."""
    (since, until), leaders = _span(violation), _leaders(group, violation)
    why = f"{join_names(violation.servers)} could reach each other, but no write succeeded"
    if len(leaders) == 1:
        why = f"{leaders[0]} was the {group.words.leader} of a healthy majority, but no write succeeded"
    outcome = "a write succeeds" if "recovered_s" in violation.numbers else None
    lines = [
        ExplanationLine(since, "From here on, no write succeeds", proof[0].index),
        _ending_line(group, violation, outcome),
    ]
    return Diagnosis(why, lines, (since, until), servers=leaders, scope=_scope(group, violation))


def not_forwarding(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a member through which no write succeeded, although followers forwarded writes before the faults."""
    host, (since, until) = violation.servers[0], _span(violation)
    start = f"From here on, all faults are healed, but no write through {host} succeeds"
    lines = [
        ExplanationLine(since, start, proof[0].index, host),
        ExplanationLine(until, f"After {duration(until - since)}, writes through {host} are still failing", host=host),
    ]
    why = f"{host} rejoined the cluster, but did not forward writes to the {group.words.leader} as followers did before"
    restarts = [state.time for state in group.between(host, 0, since) if state.role == "starting"]
    broken_at = restarts[-1] if len(restarts) > 1 else since
    return Diagnosis(why, lines, (since, until), scope=Scope([host], group.start_of_faults_before(broken_at), since))


def did_not_reconnect(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains why writes through the application's address failed while the primary accepted writes."""
    (since, until), via = _span(violation), proof[0].via
    # An outage without a deadline is measured from the application's last write, which may precede the failover.
    has_deadline = "deadline_s" in violation.numbers
    leadership = group.leadership_at(since + SLACK_NS if has_deadline else until)
    primary = leadership.host if leadership else f"the {group.words.leader}"
    has_recovered = "recovered_s" in violation.numbers or (
        not has_deadline and any(time >= until for time in group.record.served_via[via])
    )
    start = f"no write through {via} succeeds"
    if leadership is None or leadership.since <= since + SLACK_NS:
        start = f"{primary} accepts writes, but {start}"
    lines = [
        ExplanationLine(since, f"From here on, {start}", proof[0].index),
        _ending_line(group, violation, "a write succeeds" if has_recovered else None),
    ]
    why = (
        f"Writes through {via} failed although {primary} was accepting writes. "
        "Check how that address is redirected after a failover"
    )
    scope = _scope(group, violation) if has_deadline else Scope(group.voters, since, until)
    return Diagnosis(why, lines, (since, until), scope=scope)


def did_not_rejoin(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis | None:
    """Explains a member that was left behind by a failover, and had not rejoined at the end of the run.

    Returns None if no other member became primary after it last led or followed.
    """
    host, end, leader = violation.servers[0], violation.time, group.words.leader
    joined = [state for state in group.between(host, 0, end) if is_settled(state)]
    since = joined[-1].time if joined else 0
    successor = next((other for other in group.leaderships if other.since > since and other.host != host), None)
    if successor is None:
        return None
    state = group.state_at(host, end)
    ending = f"still acts as {leader}" if group.leading_at(end, host) else f"does not follow the {leader}"
    lines = [
        elected_line(group, successor),
        ExplanationLine(end, f"All faults are healed, but {host} {ending}", state.op if state else None, host),
    ]
    why = f"{host} never rejoined after {successor.host} took over. It may have writes that {successor.host} lacks"
    scope = Scope([host], group.start_of_faults_before(successor.since), end)
    return Diagnosis(why, lines, (successor.since, successor.since), scope=scope)


def not_caught_up(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a member that rejoined but did not catch up before the deadline.

    The member may have fallen behind long before the final reads, so the scope goes back to when it last served a
    client.
    """
    host, (since, until) = violation.servers[0], _span(violation)
    served = max((time for time in group.record.served[host] if time <= since), default=since)
    outcome = f"{host} has caught up" if "recovered_s" in violation.numbers else None
    lines = [
        ExplanationLine(
            since,
            f"From here on, all faults are healed, but {host} does not serve the data that the other servers have",
            host=host,
        ),
        _ending_line(group, violation, outcome),
        ExplanationLine(served, f"{host} responds to a client for the last time before it falls behind", host=host)
        if served < since
        else None,
    ]
    why = f"{host} rejoined the cluster, but did not catch up with the other servers"
    scope = Scope([host], group.start_of_faults_before(served), since)
    return Diagnosis(why, lines, (served, until), scope=scope)
