"""Explains missed deadlines: no leader, no successful write, a lagging member, and a leader without a quorum.

The relevant faults are those that were active from the start of the wait until its deadline. If no fault lasted that
long, the faults that led up to the wait are relevant too.
"""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

from onethrone.checker import gray_faults
from onethrone.checker.guarantees.convergence import describe_obstacle
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import ViolationRecord
from onethrone.harness.report.causes.lines import (
    Diagnosis,
    ExplanationLine,
    Scope,
    describe_lingering_leader,
    elected_line,
    reason_suffix,
)
from onethrone.harness.report.causes.record import SLACK_NS, Group, is_settled
from onethrone.harness.report.election_text import describe_time_spent
from onethrone.harness.report.formatting import duration
from onethrone.harness.timeline.transitions import ServerTransition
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
    """Returns those of the violation's servers that were leader when the deadline passed, the newest one last."""
    leaderships = filter(None, (group.leading_at(violation.time, host) for host in violation.servers))
    return [leadership.host for leadership in sorted(leaderships, key=lambda one: (one.epoch or 0, one.since))]


def _ending_line(
    group: Group, violation: ViolationRecord, outcome: str | None, subject: str = "The cluster"
) -> ExplanationLine:
    """Returns the line for the end of a wait, with its duration, its deadline and `outcome`.

    If `outcome` is None, the line says that `subject` did not recover: the run ended, or the faults changed.
    """
    since, until = _span(violation)
    waited = duration(until - since)
    if "deadline_s" in violation.numbers:
        waited += f" (the deadline was {violation.numbers['deadline_s']:g} s)"
    if outcome is not None:
        return ExplanationLine(until, f"After {waited}, {outcome}")
    text = f"{subject} still {'have' if ' and ' in subject else 'has'} not recovered after {waited}"
    if group.is_over(until + SLACK_NS) or until >= group.timeline.now - SLACK_NS:
        text += ". The run ends here"
    return ExplanationLine(until, text)


# ---- no leader -------------------------------------------------------------------------------------------------------


def no_leader(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains why a healthy majority did not agree on a leader in time, or why no replica was promoted."""
    (since, until), hosts, leader = _span(violation), join_names(violation.servers), group.words.leader
    leaders = _leaders(group, violation)
    stuck = _stuck_servers(group, violation, leaders)
    start = f"From here on, {hosts} are a healthy majority"
    if group.timeline.shows_membership:
        start += f" (the voters are {join_names(group.timeline.voters_at(violation.time))})"
    lost = violation.leader if "replaced" not in violation.numbers else None
    if lost:
        obstacle = describe_obstacle(violation.numbers)
        why = f"No replica took over from {lost}"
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
        outcome = f"the servers agree on the {leader}" if leaders else f"there is a {leader} again"
        winner = group.leadership_at(until + SLACK_NS)
        if winner and group.timeline.until(winner) >= until:
            outcome += f" ({winner.host})"
    lines = [ExplanationLine(since, start), _ending_line(group, violation, outcome)]
    activity = None if lost else _activity_line(group, stuck[0], since, violation.time, until)
    return Diagnosis(why, [*lines, activity], (since, until), servers=stuck, scope=_scope(group, violation))


def dns_outage(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains an outage that no deadline applied to, because of a DNS fault."""
    since, until = _span(violation)
    lines = [
        ExplanationLine(since, "The outage begins"),
        ExplanationLine(until, "It lasts at least until here"),
    ]
    return Diagnosis(violation.message, lines, (since, until), scope=_scope(group, violation))


def _stuck_servers(group: Group, violation: ViolationRecord, leaders: list[str]) -> list[str]:
    """Returns the servers that kept the majority from agreeing, given the `leaders` when the deadline passed.

    Of several leaders, those are all but the newest. With one leader, they are the servers that did not follow it, or
    else those that had dropped out during the wait. Otherwise they are all servers of the majority.
    """
    if len(leaders) > 1:
        return leaders[:-1]
    if not leaders:
        return violation.servers
    since, time = _span(violation)[0], violation.time
    others = [host for host in violation.servers if host not in leaders]
    absent = [host for host in others if not group.follows(host, leaders[0], time)]
    return absent or [host for host in others if _dropouts(group, host, since, time)] or violation.servers


def _dropouts(group: Group, host: str, since: int, until: int) -> list[ServerTransition]:
    """Returns the host's state changes in this period in which it stopped following a leader."""
    states = pairwise(group.between(host, since, until))
    return [after for before, after in states if is_settled(before) and not is_settled(after)]


def _describe_stragglers(group: Group, hosts: list[str], leader: str, time: int) -> str:
    """Says that these servers did not follow `leader`, or, if they did at `time`, that they kept dropping out."""
    subject = f"{join_names(hosts)} could reach the {group.words.leader}, {leader}"
    if all(group.follows(host, leader, time) for host in hosts):
        return f"{subject}, but only followed it briefly each time"
    state = group.state_at(hosts[0], time)
    if len(hosts) == 1 and state and state.role == "FOLLOWING" and is_settled(state) and state.leader and state.epoch:
        return f"{subject}, but was still following {group.leader_of(state)} in {group.words.epoch} {state.epoch}"
    return f"{subject}, but did not follow it"


def _describe_absence(group: Group, leader: str, follower: str, time: int) -> str:
    """Returns a suffix such as ", although n3 was paused," if a fault kept `leader` from its follower, or else ""."""
    for impact in group.record.faults.during(time, time):
        if leader in impact.down:
            return f", although {leader} was down,"
        if leader in impact.paused:
            return f", although {leader} was paused,"
        if impact.keeps_from(follower, leader):
            return f", although {leader} was unreachable,"
    return ""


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
        stance = describe_lingering_leader(
            group, stuck[0], group.leadership_at(violation.time, leaders[-1]), violation.time
        )
        return (
            f"{hosts} {stance} after {leaders[-1]} took over. So {join_names(sorted(leaders))} were "
            f"{group.words.leaders} at the same time, although they could reach each other{gray}"
        )
    if leaders:
        sentence = _describe_stragglers(group, stuck, leaders[0], violation.time)
        if leaders[0] in stuck:  # no single follower could be blamed
            sentence = f"{leaders[0]} was the {leader} and was reachable, but the cluster did not converge on it"
        return sentence + gray
    if len(followed) == 1 and (absent := followed.pop()) and absent not in violation.servers:
        absence = _describe_absence(group, absent, stuck[0], violation.time)
        return f"{hosts} still considered {absent} the {leader}{absence} and did not elect a new one{gray}"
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
    text = f"The deadline passes. Until then, {host} {doing}"
    if backoff_ns := max(each.backoff_ns for each in (activity, *group.outage_analyzer.activities(host, since, until))):
        text += f". TCP backoff may have stalled connections for up to {duration(backoff_ns)} after the fault ended"
    return ExplanationLine(deadline, text, activity.state.op, host)


def not_following(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains members that did not follow a leader which had a quorum without them."""
    (since, until), hosts, leader = _span(violation), violation.servers, str(violation.leader)
    names, is_one = join_names(hosts), len(hosts) == 1
    why = _describe_stragglers(group, hosts, leader, violation.time)
    if "restarted" in violation.numbers:
        why = f"{names} restarted, but did not rejoin in time. {leader} was the {group.words.leader}"
    outcome = f"{names} {'follows' if is_one else 'follow'} {leader}" if "recovered_s" in violation.numbers else None
    lines = [
        ExplanationLine(since, f"From here on, {names} {'is' if is_one else 'are'} up and can reach {leader}"),
        _ending_line(group, violation, outcome, subject=names),
        _activity_line(group, hosts[0], since, violation.time, until),
    ]
    return Diagnosis(why, lines, (since, until), servers=hosts, scope=_scope(group, violation, hosts))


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
    """Explains a follower that kept failing writes. The scope goes back to the last write that it acknowledged."""
    host, (since, until) = violation.servers[0], _span(violation)
    written = max((time for time in group.record.written[host] if time <= since), default=since)
    outcome = f"a write through {host} succeeds" if "recovered_s" in violation.numbers else None
    lines = [
        ExplanationLine(since, f"From here on, all faults are healed, but writes through {host} fail", proof[0].index),
        _ending_line(group, violation, outcome, subject=host),
        ExplanationLine(written, f"{host} last acknowledges a write", host=host) if written < since else None,
    ]
    why = f"{host} followed the {group.words.leader} again, but did not forward writes to it as before"
    return Diagnosis(why, lines, (written, until), servers=[host], scope=Scope([host], written, since))


def writes_rejected(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a period in which most writes failed, although a healthy majority had a leader."""
    (since, until), numbers = _span(violation), violation.numbers
    lines = [
        ExplanationLine(since, "From here on, most writes fail", proof[0].index),
        ExplanationLine(until, f"The last of these writes fails, after {duration(until - since)}", proof[-1].index),
    ]
    why = (
        f"{int(numbers['failed']):,} of {int(numbers['writes']):,} writes failed, "
        f"although a healthy majority had a {group.words.leader}"
    )
    scope = Scope(group.voters, group.start_of_faults_before(since), since)
    return Diagnosis(why, lines, (since, until), servers=violation.servers, scope=scope)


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
        _ending_line(group, violation, "a write succeeds" if has_recovered else None, subject="The application"),
    ]
    why = (
        f"Writes through {via} failed although {primary} was accepting writes. "
        "Check how that address is redirected after a failover"
    )
    scope = _scope(group, violation) if has_deadline else Scope(group.voters, since, until)
    return Diagnosis(why, lines, (since, until), scope=scope)


def did_not_rejoin(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis | None:
    """Explains a member that was left behind by a failover, and did not rejoin.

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
    if violation.code == "not-rewound":
        why = f"The setting {violation.message}"
    scope = Scope([host], group.start_of_faults_before(successor.since), end)
    return Diagnosis(why, lines, (successor.since, successor.since), servers=[host], scope=scope)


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
        _ending_line(group, violation, outcome, subject=host),
        ExplanationLine(served, f"{host} responds to a client for the last time before it falls behind", host=host)
        if served < since
        else None,
    ]
    why = f"{host} rejoined the cluster, but did not catch up with the other servers"
    scope = Scope([host], group.start_of_faults_before(served), since)
    return Diagnosis(why, lines, (served, until), servers=[host], scope=scope)
