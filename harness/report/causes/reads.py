"""The causes of stale reads.

The story follows the stalest read of a violation.  Its server answered from a copy that lacked the write, because

1.  it was a deposed leader, which had not noticed that another server had taken over;
2.  a fault kept it from the leader that took the write, or it had no leader;
3.  it had just become the leader, and had not applied the writes of its predecessor; or
4.  it was merely behind.

A linearizable read asks a quorum, or a leader with a lease, in each of these cases.
"""

from __future__ import annotations

from onethrone.checker.history import Op
from onethrone.checker.results import Violation, format_age
from onethrone.harness.report.causes.lines import Diagnosis, StoryLine, departure_line, elected_line, fault_line
from onethrone.harness.report.causes.record import Group, settled, strongest


def stale_read(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Reads that missed a committed value.  The proof is the op that committed it, if known, and the stalest read."""
    invoke = next((op for op in proof if op.type == "invoke"), None)
    if invoke is None or invoke.server is None:
        return None
    host, numbers = invoke.server, violation.numbers
    age_s = numbers.get("age_s", 0)
    committed_at = invoke.time - round(age_s * 1e9)
    value, others = numbers.get("value"), int(numbers.get("reads", 1)) - 1
    text = f"A client asks {host} for write {value}, now {format_age(age_s)} old, and {host} does not have it"
    text += f" (the stalest of {others + 1} reads)" if others else ""
    lines = [StoryLine(invoke.time, text, proof[-1].index, host), _commit_line(proof[0], value)]
    context: list[StoryLine | None]
    if numbers.get("dirty"):
        why, context, inferred = f"{proof[0].server or host} let a client read a write that did not last", [], False
    elif violation.leader is not None:
        why, context, inferred = _deposed(group, host, violation.leader, invoke.time)
    else:
        why, context, inferred = behind(group, host, committed_at, invoke.time)
    if mode := group.run.read_mode:
        why = f"With the read mode {mode}, {why}"
    return Diagnosis(why, [*lines, *context], (committed_at, max(invoke.time, violation.time)), inferred)


def _commit_line(commit: Op, value: float | None) -> StoryLine | None:
    if commit.type != "ok":
        return None
    server = commit.server or "a server"
    event = f"is acknowledged by {server}" if commit.f == "create" else f"is read from {server}"
    return StoryLine(commit.time, f"Write {value} {event}", commit.index, commit.server)


_Reasoning = tuple[str, list[StoryLine | None], bool]
"""Why, the lines that show it, and whether it is inferred."""


def _deposed(group: Group, host: str, successor: str, read_at: int) -> _Reasoning:
    leader, takeover = group.words.leader, group.leadership_at(read_at, successor)
    since = takeover.elected if takeover else read_at
    hit = strongest([hit for hit in group.hits(host, since, since) if hit.effect == "paused"], since, read_at)
    hit = hit or next(iter(group.cut_from_quorum(host, since, since)), None)
    lines = [
        fault_line(hit or group.kept_apart(host, successor, since, read_at)),
        elected_line(group, takeover) if takeover else None,
    ]
    end = next((state for state in group.between(host, read_at) if state.role != "LEADING"), None)
    if end is not None and end.is_report:
        lines.append(StoryLine(end.time, f"{host} stops leading", end.op, host))
    why = f"{host} still acted as {leader} after {successor} had taken over, and answered reads without asking a quorum"
    return why, lines, False


def behind(group: Group, host: str, committed_at: int, read_at: int) -> _Reasoning:
    """Why a server's copy lacked a write when it was read."""
    word, state = group.words.leader, group.state_at(host, read_at)
    own = group.leadership_at(read_at, host) if state is not None and state.role == "LEADING" else None
    if own is not None and own.since > committed_at:
        why = f"{host} had just become {word}, and answered reads before it had applied the earlier writes"
        return why, [elected_line(group, own), departure_line(group, host, own.elected)], True
    writer = group.leadership_at(committed_at)
    if own is not None and (writer is None or writer.host == host):
        return f"{host} was the {word}, and answered reads before it had applied the write", [], True
    hit = group.kept_apart(host, writer.host if writer else host, committed_at, read_at)
    copy = f"{host} answered reads from its own copy"
    if hit is not None:
        behind = f"while a fault kept it from the {word}" if hit.hard else "which a fault had let fall behind"
        return f"{copy}{' ' if hit.hard else ', '}{behind}", [fault_line(hit)], not hit.hard
    if not settled(state):
        return f"{copy} while it followed no {word}", [departure_line(group, host, read_at)], False
    return f"{copy}, which lagged behind the {word}'s", [], True
