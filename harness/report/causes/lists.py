"""The causes of anomalies in contended lists, and of writes that were applied twice.

The story has the two or three calls of the proof, and then the faults and the change of leader around them.
"""

from __future__ import annotations

from msgspec.structs import replace

from onethrone.checker.facts.lists import Call
from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.report.causes import reads, surroundings
from onethrone.harness.report.causes.lines import Diagnosis, StoryLine, elected_line, fault_line
from onethrone.harness.report.causes.record import Group
from onethrone.harness.report.list_picture import calls_of

SHOWN_MAX = 5
"""Maximum number of values of a list that a line quotes."""
_RETRIED = "A server or a client's library retried a request, or a log was replayed"
_OUTCOMES = {"ok": "acknowledges", "fail": "refuses", "info": "is sent", "invoke": "is sent"}


def stale_list(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A read that missed an append."""
    done, read = calls_of(proof)
    why, context, inferred = reads.behind(group, read.server, done.until, read.since)
    why = f"With the read mode {group.run.read_mode}, {why}" if group.run.read_mode else why
    return Diagnosis(why, [*_lines(proof), *context], (done.until, violation.time), inferred)


def two_orders(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A fork, or an append that overtook another."""
    first, *_, last = calls_of(proof)
    old, new = _leadership(group, first), _leadership(group, last)
    moment = first.ops[0].time, violation.time
    is_race = first.value and last.value and last.since <= first.until
    if old is new and is_race and violation.code == "forked-list":
        return Diagnosis("Two concurrent appends both built on the same list", _lines(proof), moment, inferred=True)
    if old is None or new is None or old is new:
        return _around(group, violation, proof, "The servers did not apply the appends atomically and in one order")
    why = f"{new.host} acted as {group.words.leader} without an append that clients had seen while {old.host} led"
    context = [elected_line(group, new), fault_line(group.kept_apart(old.host, new.host, *moment))]
    return Diagnosis(why, [*_lines(proof), *context], moment, inferred=True)


def duplicate(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """An append or a write that was applied twice."""
    if violation.promise == "durability":  # the final read is long after the harm
        write, read = sorted(proof, key=lambda op: op.f != "create")
        answer = max(group.record.writes[write.value].values(), key=lambda op: op.time)
        cause = _around(group, replace(violation, time=answer.time), [write, answer], _RETRIED)
        line = StoryLine(
            read.time, f"The final read on {read.server} lists {write.value} twice", read.index, read.server
        )
        return cause._replace(lines=[line, *cause.lines])
    return _around(group, violation, proof, _RETRIED)


def phantom(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """A value whose append failed, or was never sent."""
    if any(op.type == "fail" for op in proof):
        return _around(group, violation, proof, "The client took an error for definite, but the append was applied")
    return _around(group, violation, proof, "The list is corrupt, or was mixed up with another")


def _leadership(group: Group, call: Call) -> Leadership | None:
    """The one under which a call was answered: that of its own server, if that still believed that it led."""
    state = group.state_at(call.server, call.last.time)
    return group.leadership_at(call.last.time, call.server if state and state.role == "LEADING" else None)


def _around(group: Group, violation: Violation, proof: list[Op], why: str) -> Diagnosis:
    cause, lines = surroundings.around(group, violation, proof), _lines(proof)
    told = {op.index for op in proof if lines}
    context = [line for line in cause.lines if line and line.op not in told]
    return cause._replace(why=why, lines=[*lines, *context], inferred=True)


def _lines(proof: list[Op]) -> list[StoryLine]:
    lines = []
    for call in calls_of(proof):
        op = call.ops[0] if call.last.type == "info" else call.last
        event = f"{_OUTCOMES[op.type]} the append of {call.value} to" if call.value else "answers a read of"
        text = f"{call.server} {event} list {op.value[0]}"
        if call.seen is not None:
            text += f": [{'… ' * (len(call.seen) > SHOWN_MAX)}{' '.join(map(str, call.seen[-SHOWN_MAX:]))}]"
        lines.append(StoryLine(op.time, text, op.index, op.server))
    return lines
