"""The causes of what must never happen in an election: forgotten votes and epochs, and leaders that should not be.

A server that contradicts itself has restarted between its two reports, or else something changed its role.  An epoch
gets a second leader because a quorum did not know of the first: some of its members forgot, or were away.
"""

from __future__ import annotations

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.checker.schema import Granted
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.report.causes.lines import (
    Diagnosis,
    StoryLine,
    departure_line,
    describe_vote,
    down_line,
    elected_line,
    fault_line,
    forgot,
    quote,
    regression_lines,
)
from onethrone.harness.report.causes.record import SLACK_NS, Group, settled, strongest
from onethrone.harness.report.formatting import as_dict
from onethrone.nemesis.formatting import join_names

# ---- a server contradicts itself -------------------------------------------------------------------------------------


def forgetting(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """An epoch that decreased, or a vote that changed or vanished."""
    first, second = proof[0], proof[-1]
    host, moment = str(second.process), (second.time, second.time)
    lines = [_report_line(group, violation, op, op is first) for op in (first, second)]
    disk = _disk_line(group, host, first.time, second.time)
    state, deed = group.state_at(host, first.time), _deed(group, violation, second)
    if down := state if state and state.role == "down" else group.went_down(host, first.time, second.time):
        why = f"{host} forgot its {group.words.epoch if violation.code == 'epoch-decreased' else 'vote'}"
        why += " when it restarted"
        if violation.code == "double-vote":
            regressions = group.regressions(down.time, second.time)
            has_forgotten = any(s.down and s.after.host == host and not s.is_second_vote for s in regressions)
            why = f"{why}, and voted again" if has_forgotten else f"{host} restarted, and then {deed}"
        if second.f == "state":
            lines[1] = lines[1]._replace(text=f"After its restart, {lines[1].text}")
        return Diagnosis(why, [*lines, down_line(group, down), disk], moment)
    occasion, context = _occasion(group, host, first.time, second.time)
    risk = f", so it could have voted twice in that {group.words.epoch}" if _cleared(violation, second) else ""
    return Diagnosis(f"{host} {deed}{occasion}{risk}", [*lines, *context, disk], moment)


def not_stored(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A disk that lacks what its server had reported.  The server never wrote it safely, or it overwrote it."""
    report, disk = proof[0], proof[-1]
    host, what = str(disk.process), "vote" if violation.code == "vote-not-stored" else group.words.epoch
    down = group.went_down(host, report.time, disk.time + SLACK_NS)
    lines = [_report_line(group, violation, op, op is report) for op in (report, disk)]
    death = down_line(group, down) if down else None
    for earlier in group.record.violations:
        same_server = (earlier.group, earlier.servers) == (violation.group, violation.servers)
        if earlier.code == "vote-forgotten" and same_server and report.time - SLACK_NS <= earlier.time < disk.time:
            cause = forgetting(group, earlier, group.record.proof(earlier))
            return cause._replace(lines=[*lines, *cause.lines[1:]])
    why = f"{host} reported its {what} before it had stored it safely"
    return Diagnosis(
        why, [*lines, death, _disk_line(group, host, report.time, disk.time)], (disk.time, disk.time), True
    )


def epoch_not_accepted(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A current epoch above the accepted one."""
    op, numbers, epoch = proof[-1], violation.numbers, group.words.epoch
    host = str(op.process)
    text = f"{host} is in {epoch} {numbers.get('current_epoch')}, but has only accepted {numbers.get('accepted_epoch')}"
    regressions = [regression for regression in group.regressions(op.time, op.time) if regression.after.host == host]
    why = forgot(group, regressions) if regressions else f"{host} entered a new {epoch} before it had accepted it"
    context = [*regression_lines(group, regressions)] if regressions else [departure_line(group, host, op.time)]
    return Diagnosis(why, [StoryLine(op.time, text, op.index, host), *context], (op.time, op.time), not regressions)


def _deed(group: Group, violation: Violation, op: Op) -> str:
    """What a server did in the second of its two reports."""
    epoch, where = group.words.epoch, " on disk" if op.f == "stored" else ""
    if violation.code == "double-vote":
        return f"voted a second time in {epoch} {violation.numbers.get('epoch')}"
    if _cleared(violation, op):
        return f"cleared its vote{where}"
    return f"went back to an earlier {epoch}{where}"


def _cleared(violation: Violation, op: Op) -> bool:
    """Whether a server dropped its vote, and stayed in the epoch."""
    vote = _vote(op)
    return violation.code == "vote-forgotten" and vote is not None and vote.epoch == violation.numbers.get("epoch")


def _vote(op: Op) -> Granted | None:
    return msgspec.convert(as_dict(op.value).get("granted"), Granted | None)


def _report_line(group: Group, violation: Violation, op: Op, is_first: bool) -> StoryLine:
    """One of the two reports of a server that contradict each other."""
    host, value = str(op.process), as_dict(op.value)
    if violation.code in ("epoch-decreased", "epoch-not-stored"):
        fields = [f"{kind}_epoch" for kind in ("accepted", "current")]
        known = violation.numbers.get("previous_epoch", violation.numbers.get("epoch")) if is_first else None
        if not is_first and violation.code == "epoch-decreased":
            known = violation.numbers.get("epoch")
        lowest = min((value[field] for field in fields if type(value.get(field)) is int), default=None)
        what = f"{group.words.epoch} {lowest if known is None else known}"
    else:
        what = describe_vote(group, _vote(op))
    state = group.state_at(host, op.time)
    verb = " is down, and its disk has" if state and state.role == "down" else "'s disk has"
    verb = verb if op.f == "stored" else " reports"
    return StoryLine(op.time, f"{host}{verb} {what}", op.index, host)


def _disk_line(group: Group, host: str, since: int, until: int) -> StoryLine | None:
    hits = [hit for hit in group.hits(host, since - SLACK_NS, until) if hit.effect == "disk"]
    return fault_line(strongest(hits, since, until))


def _occasion(group: Group, host: str, since: int, time: int) -> tuple[str, list[StoryLine | None]]:
    """What changed for a running server at `time`, as " when ...", and the lines that show what led to that."""
    near = time + SLACK_NS
    for leader in dict.fromkeys([host, group.leader_of(group.state_at(host, time - SLACK_NS)) or host]):
        left = group.departure(leader, near)
        if left and left.before.role == "LEADING" and left.after.time >= time - SLACK_NS and left.after.is_report:
            step = StoryLine(left.after.time, f"{leader} steps down{quote(left.after)}", left.after.op, leader)
            who = "it" if leader == host else f"its {group.words.leader}, {leader},"
            if group.is_over(left.after.time):
                return f" when {who} stepped down at the end of the run", [step]
            return f" when {who} stepped down", [fault_line(group.cause_of(left)), step]
    earlier = group.state_at(host, since)
    lines = [None if settled(earlier) else fault_line(group.interruption(earlier), [host], "has to start over")]
    departure = group.departure(host, time)
    if departure and (departure.after.time >= since or not settled(earlier)):
        lines.append(departure_line(group, host, time))
    changes = (state for state in group.between(host, time - SLACK_NS, near) if state.is_report)
    change = min(changes, key=lambda state: abs(state.time - time), default=None)
    if change is None:
        return " while it ran", lines
    if (followed := group.leader_of(change)) is None:
        return f" while it had no {group.words.leader}", lines
    if group.leader_of(group.state_at(host, time - SLACK_NS)) == followed and settled(earlier):
        return " while it led" if followed == host else f" while it followed {followed}", lines
    return " when it tried to lead" if followed == host else f" when it began to follow {followed}", lines


# ---- a leader that should not be -------------------------------------------------------------------------------------


def second_leader(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """An epoch with two leaders, or with the same one twice."""
    first, second = (_leadership(group, op) for op in (proof[0], proof[-1]))
    if first is None or second is None:
        return None
    epoch, moment = f"{group.words.epoch} {second.epoch}", (second.elected, second.since)
    supporters = _supporters(group, second)
    backers = [host for host in supporters if host != second.host]
    again = " again" if first.host == second.host else ", too"
    votes = f", with the {'votes' if len(backers) > 1 else 'vote'} of {join_names(backers)}" if backers else ""
    lines = [elected_line(group, second, again + votes), elected_line(group, first)]
    regressions = [
        regression
        for regression in reversed(group.regressions(first.elected, second.since + SLACK_NS))
        if regression.what != "log" and regression.after.host in (supporters or group.voters)
    ]
    if regressions:
        regressions.sort(key=lambda s: (s.down is None, s.what != "epoch", s.after.time > second.since))
        why = f"{forgot(group, regressions)}, so {epoch} could be won a second time"
        context = regression_lines(group, regressions)
        if not regressions[0].down:
            context[1:1] = filter(None, _why_again(group, first, second, backers))
        return Diagnosis(why, [*lines, *context], moment)
    why = f"{epoch} was won a second time, although no server reported that it had forgotten the first election"
    if "no-quorum" in group.flaws(second):
        why = f"{second.host} took {epoch} without a quorum, although {first.host} had already won it"
    return Diagnosis(why, [*lines, *_why_again(group, first, second, backers)], moment)


def _why_again(group: Group, first: Leadership, second: Leadership, backers: list[str]) -> list[StoryLine | None]:
    """Why there was a second election, and why some who voted in it knew nothing of the first."""
    absent = [host for host in (second.host, *backers) if host != first.host and _missed(group, host, first)]
    lines = [departure_line(group, host, second.elected) for host in (second.host, first.host)]
    missed = f"misses the election of {first.host}"
    absences = [
        fault_line(group.kept_apart(host, first.host, first.elected, first.since), [host], missed) for host in absent
    ]
    return [lines[0], *absences, *lines[1:]]


def _missed(group: Group, host: str, leadership: Leadership) -> bool:
    state = group.state_at(host, leadership.since + SLACK_NS)
    return group.leader_of(state) != leadership.host


def leader_behind(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A leader whose log is behind those of its quorum."""
    leadership = _leadership(group, proof[-1])
    if leadership is None:
        return None
    host, ahead = leadership.host, [server for server in violation.servers if server != leadership.host]
    others = join_names(ahead) if ahead else "its quorum"
    lines = [elected_line(group, leadership, f", although its log is behind that of {others}")]
    regressions = [s for s in group.regressions(0, leadership.since) if s.after.host == host and s.what == "log"][-1:]
    previous = group.leadership_at(leadership.since - 1)
    regressions = [regression for regression in regressions if previous and regression.after.time >= previous.since]
    context = [departure_line(group, server, leadership.since - 1) for server in (host, *ahead)]
    why = f"{host} won an election that it should have lost to {others}, whose log was newer"
    moment = leadership.elected, leadership.since
    return Diagnosis(why, [*lines, *regression_lines(group, regressions), *context], moment, servers=[host])


def without_quorum(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A leader that showed too few votes or acknowledgements, or none."""
    op, numbers, words = proof[-1], violation.numbers, group.words
    host = str(op.process)
    support = "no votes or acknowledgements"
    why = f"{host} never reported who elected it, so nothing shows that a quorum did"
    if "shown" in numbers:
        support = f"the support of only {numbers['shown']} of {numbers.get('voters')} voters"
        why = f"{host} began to lead with {support}"
    epoch = f" {words.epoch} {numbers['epoch']}" if "epoch" in numbers else ""
    line = StoryLine(op.time, f"{host} leads{epoch}, and shows {support}", op.index, host)
    away = [fault_line(hit) for hit in group.cut_from_quorum(host, op.time, op.time)]
    return Diagnosis(why, [line, *away, departure_line(group, host, op.time - 1)], (proof[0].time, op.time))


def _leadership(group: Group, op: Op) -> Leadership | None:
    """The leadership that an op established, or else the one that it belongs to."""
    exact = (leadership for leadership in group.leaderships if leadership.op == op.index)
    return next(exact, None) or group.leadership_at(op.time + SLACK_NS, str(op.process))


def _supporters(group: Group, leadership: Leadership) -> list[str]:
    """The leader and those who are known to have voted for it, by their own reports or by its evidence."""
    sids = leadership.epoch_acks or leadership.votes
    named = {host for host, server in group.run.ensemble.items() if str(server.sid) in sids}
    for host in group.voters:
        for state in group.between(host, leadership.elected - group.run.detection_ns, leadership.since + SLACK_NS):
            vote = state.granted
            if vote and vote.epoch == leadership.epoch and vote.to == group.run.sid(leadership.host):
                named.add(host)
    return sorted(named | {leadership.host}) if named - {leadership.host} else []
