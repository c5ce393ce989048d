"""Explains violations by servers: two leaders, an illegitimate leader, forgotten votes and epochs, and crashes."""

from __future__ import annotations

import msgspec

from onethrone.checker import catalog
from onethrone.checker.history import Op
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.plural import plural
from onethrone.checker.results import ViolationRecord
from onethrone.checker.schema import Granted, Stopped
from onethrone.harness.report.causes.lines import (
    Diagnosis,
    ExplanationLine,
    Scope,
    describe_lingering_leader,
    elected_line,
    in_quotes,
    reason_suffix,
)
from onethrone.harness.report.causes.record import SLACK_NS, Group, first_recurring, is_settled
from onethrone.harness.report.formatting import as_dict, timestamp
from onethrone.harness.report.narrative import describe_op
from onethrone.harness.systems.logs import log_layout
from onethrone.harness.systems.logs.log_parsing import signature_of
from onethrone.harness.timeline.leaders import Leadership
from onethrone.harness.timeline.transitions import typed
from onethrone.nemesis.formatting import join_names

OUTPUT_MAX = 200
"""Maximum length of a quoted line from a crashed server's output, in characters."""


def generic_diagnosis(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Returns a generic diagnosis that says what was found and lists the proof's ops, as for a custom guarantee."""
    lines = [
        ExplanationLine(op.time, describe_op(op, group.words), op.index, op.server) for op in proof[-1:] + proof[:-1]
    ]
    if not lines:
        lines = [ExplanationLine(violation.time, violation.message)]
    times = [violation.time, *(time for time in (violation.since, violation.until) if time is not None)]
    moment = min([*times, *(op.time for op in proof)]), max(times)
    owner = "Your" if violation.code.startswith(PREFIX) else "The"
    why = catalog.title_of(violation.code) or f"{owner} guarantee {violation.guarantee} was violated"
    scope = Scope(list(group.timeline.lanes), *moment)
    return Diagnosis(why, lines, moment, scope=scope if proof else None)


# ---- leaders ---------------------------------------------------------------------------------------------------------


def second_leader(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis | None:
    """Explains an epoch that had two leaders, or the same leader twice.

    Returns None if the proof does not identify two different leaderships.
    """
    first, second = (_leadership(group, op) for op in (proof[0], proof[-1]))
    if first is None or second is None or first is second:
        return None
    epoch, ended = f"{group.words.epoch} {violation.numbers.get('epoch', second.epoch)}", group.timeline.until(first)
    if first.host == second.host:
        restart = "a restart" if group.went_down(first.host, first.since, second.since) else "it had stepped down"
        why = f"{first.host} became the {group.words.leader} of {epoch} a second time, after {restart}"
    elif ended > second.since:
        why = f"{second.host} won {epoch} while {first.host} was still its {group.words.leader}"
    else:
        why = f"{second.host} won {epoch}, although {first.host} had already been its {group.words.leader}"
        why += f" until {timestamp(ended)}"
    lines = [
        elected_line(group, second, " again" if first.host == second.host else " as well"),
        elected_line(group, first),
    ]
    scope = Scope(group.voters, first.elected, second.since)
    return Diagnosis(why, lines, (second.elected, second.since), scope=scope)


def two_primaries(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains how an old primary kept acknowledging writes after a new primary took over.

    The proof has the new primary's first write, followed by the old primary's first and last writes after that.
    """
    first, stale, last = proof[0], proof[1], proof[-1]
    new, old = str(first.server), str(last.server)
    winner = group.leadership_at(first.time, new)
    stance = describe_lingering_leader(group, old, winner, stale.time)
    lines = [
        ExplanationLine(first.time, f"{new} acknowledges its first write", first.index, new),
        ExplanationLine(last.time, f"{old} acknowledges its last write", last.index, old),
        elected_line(group, winner) if winner else None,
    ]
    stance_and = f"{stance} and " if stance else ""
    why = f"{old} {stance_and}kept acknowledging writes after {new} took over"
    scope = Scope([old, new], winner.since if winner else first.time, stale.time)
    return Diagnosis(why, lines, (first.time, last.time), scope=scope)


def wrong_leader(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a leader that was elected with an outdated log, or without showing enough votes."""
    op, numbers = proof[-1], violation.numbers
    host = violation.leader or str(op.process)
    flaw = "without reporting which servers voted for it"
    if violation.code == "leader-behind":
        ahead = [server for server in violation.servers if server != host]
        flaw = f"although its log was behind that of {join_names(ahead) if ahead else 'its quorum'}"
    elif "shown" in numbers:
        flaw = f"without a quorum, with the support of only {numbers['shown']} of {numbers.get('voters')} voters"
    leadership = group.leading_at(op.time, host)
    line = (
        elected_line(group, leadership)
        if leadership
        else ExplanationLine(op.time, f"{host} wins an election", op.index, host)
    )
    moment = min(line.time, op.time), op.time
    scope = Scope(group.voters, group.start_of_faults_before(moment[0]), op.time)
    return Diagnosis(f"{host} became the {group.words.leader} {flaw}", [line], moment, servers=[host], scope=scope)


def _leadership(group: Group, op: Op) -> Leadership | None:
    """Returns the leadership that the op established, or else the latest one of the op's server, or None."""
    exact = (leadership for leadership in group.leaderships if leadership.op == op.index)
    return next(exact, None) or group.leadership_at(op.time + SLACK_NS, str(op.process))


# ---- a server contradicts itself -------------------------------------------------------------------------------------


def contradiction(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains an epoch or vote that changed or vanished between two reports, or between report and disk."""
    first, second = proof[0], proof[-1]
    host, epoch = str(second.process), group.words.epoch
    deed = {
        "epoch-decreased": f"went back to an earlier {epoch}",
        "double-vote": f"voted a second time in {epoch} {violation.numbers.get('epoch')}",
        "vote-forgotten": "no longer had its vote on disk" if second.f == "stored" else "forgot its vote",
        "epoch-not-stored": f"went down without having persisted the {epoch} that it had reported",
        "vote-not-stored": "went down without having persisted the vote that it had reported",
    }[violation.code]
    lines = [_report_line(group, violation, op, op is first) for op in (first, second)]
    state, leadership = group.state_at(host, first.time), group.leadership_at(second.time, host)
    end = leadership.ended_by if leadership else None
    if violation.guarantee == "stored":
        occasion = ""
    elif (state and state.role == "down") or group.went_down(host, first.time, second.time):
        occasion = " after a restart"
    elif end and end.is_report and abs(end.time - second.time) <= SLACK_NS:
        occasion = " when it stepped down"
        lines.append(ExplanationLine(end.time, f"{host} steps down{reason_suffix(end)}", end.op, host))
    else:
        occasion = ", without a restart"
    since = first.time if occasion != ", without a restart" else min(first.time, second.time - group.run.detection_ns)
    scope = Scope([host], min(since, second.time - SLACK_NS), second.time)
    return Diagnosis(f"{host} {deed}{occasion}", lines, (second.time, second.time), scope=scope)


def epoch_not_accepted(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a server whose current epoch is higher than the epoch that it has accepted."""
    op, numbers, epoch = proof[-1], violation.numbers, group.words.epoch
    host = str(op.process)
    current, accepted = numbers.get("current_epoch"), numbers.get("accepted_epoch")
    text = f"{host} is in {epoch} {current}, but has only accepted {epoch} {accepted}"
    why, scope = f"{host} was in a later {epoch} than it had accepted", Scope([host], op.time, op.time)
    return Diagnosis(why, [ExplanationLine(op.time, text, op.index, host)], (op.time, op.time), scope=scope)


def _report_line(group: Group, violation: ViolationRecord, op: Op, is_first: bool) -> ExplanationLine:
    """Returns a line that gives the epoch or the vote in one of two contradicting ops.

    The op is a state report or a reading of the server's disk. `is_first` is True for the earlier of the two.
    """
    host, value, numbers = str(op.process), as_dict(op.value), violation.numbers
    if violation.code in ("epoch-decreased", "epoch-not-stored"):
        known = numbers.get("previous_epoch", numbers.get("epoch")) if is_first else None
        if not is_first and violation.code == "epoch-decreased":
            known = numbers.get("epoch")
        if known is None:
            epochs = (value.get(field) for field in ("accepted_epoch", "current_epoch"))
            known = min((epoch for epoch in epochs if type(epoch) is int), default=None)
        what = f"no {group.words.epoch}" if known is None else f"{group.words.epoch} {known}"
    elif vote := msgspec.convert(value.get("granted"), Granted | None):
        whom = "no vote" if isinstance(vote.to, str) else f"a vote for {group.run.host(vote.to)}"
        what = f"{whom} in {group.words.epoch} {vote.epoch}"
    else:
        what = "no vote"
    return ExplanationLine(
        op.time, f"{host}'s disk has {what}" if op.f == "stored" else f"{host} reports {what}", op.index, host
    )


# ---- crashes ---------------------------------------------------------------------------------------------------------


def crash(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a server that crashed or cannot start, and quotes its last output.

    For a server that cannot start, the relevant faults are those around its first outage after it last served.
    """
    op, host = proof[0], violation.servers[0]
    if op.f == "kubelet":
        op = msgspec.structs.replace(op, process=host, f="stopped", value=as_dict(op.value).get("exit"))
    states = [state for state in group.between(host, 0, op.time) if state.time < op.time or state.is_report]
    served = max((state.time for state in states if is_settled(state)), default=0)
    if op.f == "complaint":  # The server's agent stays up, so there is no exit to show.
        lines = [_failed_start_line(group, host, served) or _logged_line(op)]
        why = f"{host} never started again, even after all faults had ended"
    else:
        role = {
            "LEADING": f" while it was the {group.words.leader}",
            "FOLLOWING": f" while it was a {group.words.follower}",
        }.get(states[-1].role if states else "", "")
        lines, why = _describe_exit(op, host, role)
    if violation.code == "crash":
        since = op.time if states and is_settled(states[-1]) and group.record.faults.during(op.time, op.time) else None
        scope = Scope([host], since or group.start_of_faults_before(op.time), op.time)
        return Diagnosis(why, lines, (op.time, op.time), scope=scope)
    down = group.went_down(host, served, op.time) or next(group.between(host, served + 1), None)
    since = down.time if down else served
    restart = next((state.time for state in group.between(host, since + 1) if state.role != "down"), op.time)
    if op.f != "complaint":
        why = f"{host} exited every time it was started, even after all faults had ended"
        lines[1:1] = _first_exit_lines(group, op, served)
    return Diagnosis(why, lines, (since, op.time), scope=Scope([host], since - SLACK_NS, min(restart, op.time)))


def _failed_start_line(group: Group, host: str, served: int) -> ExplanationLine | None:
    """Returns a line that quotes the first recurring error that a server logged from the time `served` on, or None."""
    errors = [error for error in group.record.errors if error.op.process == host and error.op.time >= served]
    repeats = first_recurring(errors)
    return _logged_line(repeats[0].op) if repeats else None


def _logged_line(op: Op) -> ExplanationLine:
    """Returns the line that quotes an error that made a server's start fail."""
    line = str(as_dict(op.value).get("line") or as_dict(op.value).get("signature"))
    text = f"{op.process} fails to start: {in_quotes(log_layout.message(line), OUTPUT_MAX)}"
    return ExplanationLine(op.time, text, op.index, str(op.process))


def _first_exit_lines(group: Group, last: Op, served: int) -> list[ExplanationLine]:
    """Returns a line for a server's first exit from the time `served` on, or [] if its `last` exit has the same error.

    The first failure may have caused the others, for example by leaving a lock file behind.
    """
    exits = (op for op in group.record.exits if op.process == last.process and op.time >= served)
    first = next(exits, last)
    words = {signature_of(typed(as_dict(op.value), Stopped).last_words) for op in (first, last)}
    return _describe_exit(first, str(last.process), " for the first time")[0][:1] if len(words) > 1 else []


def restart_loop(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a supporting service that kept exiting, and quotes the output of its last exit."""
    op, service = proof[-1], violation.servers[0]
    restarts = plural(int(violation.numbers["restarts"]), "time")
    lines, _ = _describe_exit(op, service, "")
    why = f"The service {service} kept exiting, and was restarted {restarts}"
    return Diagnosis(why, lines, (op.time, op.time), scope=Scope([str(op.process)], 0, op.time))


def _describe_exit(op: Op, host: str, role: str) -> tuple[list[ExplanationLine], str]:
    """Returns the lines and the summary for a process's unexpected exit, quoting its last output.

    `role` is a suffix such as " while it was the leader", or "".
    """
    stopped = typed(as_dict(op.value), Stopped)
    # An indented line is a stack frame, which says nothing without the rest of its trace.
    others = [line for line in stopped.last_lines[1:] if not line[:1].isspace()]
    output = [str(stopped.reason)] if stopped.reason else [*stopped.last_lines[:1], *others[-2:]]
    quotes = [in_quotes(log_layout.message(line), OUTPUT_MAX) for line in output]
    who = host if op.f == "stopped" else f"a child process of {host}'s server"
    ending = f": {quotes[0]}" if quotes else ", with no output"
    lines = [ExplanationLine(op.time, f"{who} {stopped.describe()}{role}{ending}", op.index, host)]
    if len(quotes) > 1:
        lines.append(
            ExplanationLine(op.time, f"{host}'s last output includes {' and '.join(quotes[1:])}", op.index, host)
        )
    return lines, f"{who} {stopped.describe()} unexpectedly"
