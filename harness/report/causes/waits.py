"""The causes of a missed bound: a healthy majority without a leader or a write, and a leader without a quorum.

No fault is to blame while the majority is healthy: that is the promise.  So the story says which fault began the
trouble, what it left behind when it ended, and what the servers that had no leader were doing.
"""

from __future__ import annotations

from collections import Counter

from onethrone.checker import gray_faults
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import Violation
from onethrone.harness.common.roster import RecordedChange
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.common.transitions import Transition
from onethrone.harness.report.causes.lines import (
    QUOTE_MAX,
    Diagnosis,
    StoryLine,
    change_line,
    departure_line,
    elected_line,
    fault_clause,
    fault_line,
    quote,
)
from onethrone.harness.report.causes.record import SLACK_NS, Group, Hit, settled
from onethrone.harness.report.election_text import describe_activity
from onethrone.harness.report.faults import fault_noun
from onethrone.harness.report.formatting import duration, truncate
from onethrone.harness.report.outages import Activity
from onethrone.nemesis.formatting import join_names


class _Wait:
    """The servers that kept a majority from having a common leader, and what they did until the bound ran out."""

    def __init__(self, group: Group, violation: Violation, since: int) -> None:
        self.group, self.violation, self.since = group, violation, since
        states = {host: group.state_at(host, violation.time) for host in violation.servers}
        self.leaders = [host for host, state in states.items() if state and state.role == "LEADING" and settled(state)]
        joined = [host for host, state in states.items() if settled(state) and group.leader_of(state) in self.leaders]
        stragglers = [host for host in states if host not in joined]
        self.stuck = self.leaders if len(self.leaders) > 1 else stragglers or violation.servers
        self.activities: dict[str, Activity] = {}
        """What each of them did for the longest time."""
        for host in self.stuck:
            if activities := group.stretches.activities(host, since, violation.time):
                self.activities[host] = max(activities, key=lambda activity: activity.duration_ns)
        self.give_ups = group.stretches.give_ups(self.stuck[0], since + SLACK_NS, violation.time)

    def absent_leader(self, host: str) -> Hit | None:
        """The fault on the server outside the majority that this one kept following, or trying to."""
        leader = self.awaited(host)
        hit = self.group.kept_apart(host, leader, self.since, self.violation.time) if leader else None
        return hit if hit is not None and hit.hard else None

    def absent_member(self, host: str) -> Hit | None:
        """The fault on a server outside the majority, if the others had no vote to spare without it."""
        members = self.violation.servers
        hit = self.group.kept_apart(self.stuck[0], host, self.since, self.violation.time)
        has_spare_vote = self.group.timeline.is_quorum(members[1:], self.violation.time)
        return hit if hit and hit.hard and not self.leaders and not has_spare_vote else None

    def awaited(self, host: str) -> str | None:
        """The leader that a server chose most often, if that is no member of the majority."""
        group, deadline = self.group, self.violation.time
        states = [group.state_at(host, deadline), *group.between(host, self.since, deadline)]
        leaders = Counter(filter(None, map(group.leader_of, states))).most_common(1)
        return leaders[0][0] if leaders and leaders[0][0] not in self.violation.servers else None

    def healed(self) -> InjectedFault | None:
        """The hard fault on these servers whose end began the wait, perhaps after a server had booted."""
        hits = []
        for host in self.stuck:
            state = self.group.state_at(host, self.since - 1)
            ended = self.since if state is None or state.is_report else state.time
            during = self.group.hits(host, min(ended, self.since) - SLACK_NS, self.since)
            hits += [hit for hit in during if hit.hard and hit.until <= self.since + SLACK_NS]
        return max(hits, key=lambda hit: hit.until).fault if hits else None

    @property
    def backoff_ns(self) -> int:
        """How long TCP kept their connections silent, if that lasted for most of the wait; else 0."""
        return max((activity.backoff_ns for activity in self.activities.values()), default=0)

    def why(self, healed: InjectedFault | None) -> str:
        """The cause in one sentence."""
        leader, hosts = self.group.words.leader, join_names(self.stuck)
        if self.backoff_ns:
            fault = f"the {fault_noun(healed)}" if healed else "a fault"
            return (
                f"TCP had backed off during {fault}, and {hosts} waited on old connections instead of opening new ones"
            )
        if len(self.leaders) > 1:
            return f"{join_names(self.leaders)} went on leading at the same time, although they could reach each other"
        if waiting := [host for host in self.stuck if self.absent_leader(host)]:
            absent = self.awaited(waiting[0])
            return (
                f"{join_names(waiting)} kept waiting for {absent}, which was out of reach, and elected no new {leader}"
            )
        if self.leaders:
            return f"{hosts} could reach the {leader}, {self.leaders[0]}, but did not join it"
        return f"{hosts} could reach each other, but did not complete an election"

    def overdue_line(self) -> StoryLine:
        """The end of the bound: what the first of the servers had done, and who had done the same."""
        host, text = self.stuck[0], f"The bound of {_bound(self.violation)} runs out"
        activity = self.activities.get(host)
        if activity is None:
            return StoryLine(self.violation.time, text, host=host)
        state: Transition = activity.state
        if len(self.give_ups) > 1:
            reason = Counter(report.reason for report in self.give_ups).most_common(1)[0][0]
            state = next(report for report in self.give_ups if report.reason == reason)
            doing = f"started over {plural(len(self.give_ups), 'time')}{quote(state)}"
        else:
            doing = describe_activity(activity._replace(faults=(), backoff_ns=0), self.group.words)
        alike = [other for other in self.activities if other != host and self._gist(other) == self._gist(host)]
        likewise = f"; likewise {join_names(alike)}" if alike else ""
        return StoryLine(self.violation.time, f"{text}: {host} {doing}{likewise}", state.op, host)

    def _gist(self, host: str) -> tuple[object, ...]:
        """What two servers must have in common for one sentence to be true of both."""
        if len(self.group.stretches.give_ups(host, self.since + SLACK_NS, self.violation.time)) > 1:
            return ("started over",)
        activity = self.activities[host]
        return activity.doing, activity.leader, activity.epoch if activity.doing == "leading" else None


def no_leader(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A healthy majority that had no common leader for longer than the bound."""
    if violation.since is None or violation.until is None:
        return None
    since, until = violation.since, violation.until
    wait = _Wait(group, violation, since)
    healed, healthy = wait.healed(), _healthy_majority(group, violation)
    start = StoryLine(since, f"From here on, {healthy}", _op_near(proof, since))
    if healed is not None:
        silence = f", but TCP's next retries are up to {duration(wait.backoff_ns)} away" if wait.backoff_ns else ""
        start = start._replace(text=fault_clause(healed, begins=False) + (silence or f"; {healthy}"), fault=healed.id)
    origins = [fault_line(wait.absent_leader(host)) for host in wait.stuck]
    # What once cost a server its leader is over if it has followed one since.
    astray = [host for host in wait.stuck if host in wait.leaders or not settled(group.state_at(host, violation.time))]
    origins += [departure_line(group, host, violation.time) for host in astray]
    origins += [fault_line(wait.absent_member(host)) for host in _absent(group, violation)]
    known = [line for line in origins if line is not None]
    lines = [
        wait.overdue_line(),
        *known[:1],
        start,
        ending(group, violation, until, _op_near(proof, until)),
        *known[1:],
    ]
    why = wait.why(healed)
    if brief := int(violation.numbers.get("brief_leaders", 0)):
        elected = f"{join_names(violation.servers)} elected a {group.words.leader} {plural(brief, 'time')}"
        why = f"{elected}, but it fell at once"
    return Diagnosis(why, lines, (since, until), bool(wait.backoff_ns and not brief), wait.stuck)


def not_serving(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A healthy majority that acknowledged no write.  The proof has the first try, the last, and the usual error."""
    if violation.since is None or violation.until is None:
        return None
    since, until, hosts = violation.since, violation.until, join_names(violation.servers)
    errors = Counter(op.error for op in proof if op.error)
    error = "".join(f' with "{truncate(text, QUOTE_MAX)}"' for text, _ in errors.most_common(1))
    leaders = _Wait(group, violation, since).leaders
    roles = f"{leaders[0]} was the {group.words.leader}" if len(leaders) == 1 else f"{hosts} could reach each other"
    first, last = proof[0], proof[-1]
    hits = [hit for host in _absent(group, violation) for hit in group.hits(host, violation.time, violation.time)]
    lines = [
        StoryLine(violation.time, f"The bound of {_bound(violation)} runs out; {_healthy_majority(group, violation)}"),
        StoryLine(since, f"From here on, no write succeeds. {_describe_try(first)}", first.index, first.server),
        *map(fault_line, hits[:1]),
        StoryLine(until, f"The last try, {duration(until - since)} later. {_describe_try(last)}", last.index),
    ]
    return Diagnosis(f"{roles}, but the clients' tries failed{error}", lines, (since, until), servers=leaders)


def stranded(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """The application's client did not find the primary.  The proof has its first try, and its last."""
    first, last, leader = proof[0], proof[-1], group.words.leader
    lines = [
        StoryLine(first.time, f"The {leader} takes writes. {_describe_try(first)}", first.index),
        StoryLine(violation.time, f"The bound of {_bound(violation)} runs out"),
        StoryLine(
            last.time, f"The last try, {duration(last.time - first.time)} later. {_describe_try(last)}", last.index
        ),
    ]
    why = f"Writes through {first.via} did not reach the {leader}; check how that follows a failover"
    return Diagnosis(why, lines, (first.time, last.time))


def _healthy_majority(group: Group, violation: Violation) -> str:
    """Where there are other hosts than voters, it names the voters: two of five servers may be a majority."""
    text, voters = f"{join_names(violation.servers)} are a healthy majority", group.timeline.voters_at(violation.time)
    return f"{text} of the voters {join_names(voters)}" if group.timeline.has_roster else text


def _absent(group: Group, violation: Violation) -> list[str]:
    """The voters outside a violation's majority."""
    return [host for host in group.timeline.voters_at(violation.time) if host not in violation.servers]


def _describe_try(op: Op) -> str:
    what = f"A connection to {op.server}" if op.f == "connect" else f"A write through {op.server or op.via}"
    return f'{what} fails: "{truncate(op.error, QUOTE_MAX)}"' if op.error else f"{what} fails"


def gray_outage(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A healthy majority that had no leader for longer than the bound, beside a gray member or link."""
    faults, since, until = group.timeline.faults, violation.since, violation.until
    if since is None or until is None:
        return None
    if removal := group.timeline.roster.changes.get(violation.faults[0].get("change", "") if violation.faults else ""):
        return _beside_removed(group, violation, proof, removal)
    gray = [faults[one["fault"]] for one in violation.faults if "class" in one and one["fault"] in faults]
    starts = [StoryLine(fault.took_effect, fault_clause(fault), fault.op, None, fault.id) for fault in gray]
    wait, leader = _Wait(group, violation, since), group.words.leader
    departures = [departure_line(group, host, violation.time) for host in wait.stuck]
    lines = [
        wait.overdue_line(),
        *starts[:1],
        ending(group, violation, until, _op_near(proof, until)),
        *[line for line in departures if line is not None][:1],
        *starts[1:],
    ]
    cause = gray_faults.describe(violation.faults, briefly=True)
    why = f"a majority was healthy and connected, but {cause} kept it from having a {leader}"
    return Diagnosis(why, lines, (since, until), False, wait.stuck)


def _beside_removed(group: Group, violation: Violation, proof: list[Op], removal: RecordedChange) -> Diagnosis | None:
    """The same, beside a removed server that runs.  The story blames that server only if it campaigned."""
    since, until, host, words = violation.since or 0, violation.until or 0, removal.step.host, group.words
    states = group.between(host, max(removal.requested, since - 2 * group.run.detection_ns), violation.time)
    campaigns = [state for state in states if state.candidate_epoch is not None]
    if (cause := no_leader(group, violation, proof)) is None:
        return None
    lines = [*cause.lines[:1], change_line(removal, since), *cause.lines[1:]]
    if not campaigns:
        return cause._replace(why=f"{cause.why}, while {host} ran although it had been removed", lines=lines)
    first, epoch = campaigns[0], f"{words.epoch} {campaigns[-1].candidate_epoch}"
    lines[2:] = [
        StoryLine(first.time, f"{host} is no member, but campaigns up to {epoch}", first.op, host),
        *(departure_line(group, server, violation.time) for server in cause.servers[:1]),
        ending(group, violation, until, _op_near(proof, until)),
    ]
    why = f"{host} had been removed, but went on campaigning, and kept a healthy majority from having a {words.leader}"
    return Diagnosis(why, lines, (since, until), servers=[host, *cause.servers])


def _bound(violation: Violation) -> str:
    return f"{violation.numbers.get('bound_s', (violation.time - (violation.since or 0)) / 1e9):g} s"


def _op_near(proof: list[Op], time: int) -> int | None:
    nearest = min(proof, key=lambda op: abs(op.time - time))
    return nearest.index if abs(nearest.time - time) <= SLACK_NS else None


def ending(group: Group, violation: Violation, until: int, op: int | None) -> StoryLine:
    """The end of a wait is often no recovery: the majority changed, or the run was over."""
    outcome = f"{_cut_short(group, until)}, still without a common {group.words.leader}"
    if "recovered_s" in violation.numbers:
        leaders = {group.leader_of(group.state_at(host, until)) for host in violation.servers} - {None}
        outcome = f"they agree on a {group.words.leader}" + (f", {leaders.pop()}" if len(leaders) == 1 else "")
    return StoryLine(until, f"After {duration(until - (violation.since or 0))}, {outcome}", op)


def _cut_short(group: Group, time: int) -> str:
    over = group.is_over(time + SLACK_NS) or time >= group.timeline.now - SLACK_NS
    return "the run ends" if over else "the measurement ends"


def stale_leader(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A leader that had no quorum for longer than the bound."""
    if violation.since is None or violation.until is None:
        return None
    host, since, until, words = violation.servers[0], violation.since, violation.until, group.words
    leadership = group.leadership_at(since, host)
    hits = group.cut_from_quorum(host, since, violation.time)
    cuts = [fault_line(hit, [host], "" if position else "has no quorum") for position, hit in enumerate(hits)]
    start = StoryLine(since, f"From here on, {host} has no quorum", _op_near(proof, since), host)
    overdue = StoryLine(violation.time, f"The bound of {_bound(violation)} runs out, and {host} still leads", host=host)
    end = leadership.ended_by if leadership else None
    healed = any(op.process == "nemesis" and op.time >= violation.time for op in proof)
    stepped_down = not healed and end is not None and end.is_report and end.time <= until + SLACK_NS
    outcome = f"{host} steps down{quote(end)}" if stepped_down else f"{_cut_short(group, until)}; {host} still leads"
    if end is not None and not end.is_report and end.time <= until + SLACK_NS and not group.is_over(end.time):
        outcome = f"{host} goes down without having stepped down"
    last = StoryLine(until, f"After {duration(until - since)}, {outcome}", _op_near(proof, until), host)
    rivals = [other for other in group.leaderships if since <= other.since <= until and other.host != host]
    lines = [
        overdue,
        *(cuts or [start]),
        last,
        elected_line(group, rivals[0], f", while {host} still leads") if rivals else None,
        elected_line(group, leadership) if leadership else None,
    ]
    why = f"{host} went on as {words.leader} after it had lost its quorum, and did not step down in time"
    return Diagnosis(why, lines, (since, until))
