"""The causes of violations in a run with a primary and replicas, where nobody votes and no epoch proves anything.

The checker names the server that lacked the lost writes: the one that acknowledged the next write that lasted.
"""

from __future__ import annotations

from onethrone.checker.facts.replicas import POLL_NS
from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.promises.convergence import describe_obstacle
from onethrone.checker.results import Violation
from onethrone.harness.report.causes import waits
from onethrone.harness.report.causes.lines import Diagnosis, StoryLine, fault_line
from onethrone.harness.report.causes.record import SLACK_NS, Group, strongest
from onethrone.nemesis.formatting import join_names


def lost_write(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """Acknowledged writes that the final primary lacks.  The story is that of the longest window."""
    numbers, read = violation.numbers, proof[-1]
    creates = {op.value: op for op in proof if op.f == "create"}
    first, last, kept = (creates.get(numbers.get(name)) for name in ("first", "last", "next_kept"))
    if first is None or last is None:
        return None
    new = str((kept or read).server)
    winner = group.leadership_at((kept or read).time + POLL_NS, new)
    loser = group.leadership_at(last.time, last.server)
    old = last.server or (loser.host if loser else f"the {group.words.leader}")
    promoted_at = winner.since if winner else last.time
    if old == new:
        why = f"{old} came back without writes that it had acknowledged, and was the {group.words.leader} again"
    elif kept and kept.time < last.time:
        why = f"{old} went on acknowledging writes after {new} had taken over without them"
    else:
        why = f"{new} took over without the last writes that {old} had acknowledged"
    lack = f"The final read on {read.server} lacks {plural(int(numbers['lost']), 'write')}"
    lines = [
        StoryLine(first.time, f"Write {first.value} is acknowledged, and will be lost", first.index, first.server),
        _promotion(group, new, promoted_at, " without it"),
        _cause(group, old, first.time, first.time + SLACK_NS) or _cause(group, old, first.time, promoted_at),
        StoryLine(read.time, lack, read.index, read.server),
        None if last is first else StoryLine(last.time, f"{old} acknowledges the last of these", last.index, old),
    ]
    return Diagnosis(why, lines, (first.time, max(last.time, promoted_at)), False, [old, new])


def two_primaries(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis:
    """The proof has the new primary's first write, and the old one's first and last after that."""
    first, stale, last = proof[0], proof[1], proof[-1]
    new, old = str(first.server), str(last.server)
    winner = group.leadership_at(first.time, new)
    promoted_at = winner.since if winner else first.time
    ending = f"{old} acknowledges its last write"
    lines = [
        StoryLine(stale.time, f"{old} acknowledges a write that was sent after one of {new}'s", stale.index, old),
        _promotion(group, new, promoted_at),
        _cause(group, old, promoted_at - group.run.convergence_ns, promoted_at),
        None if last is stale else StoryLine(last.time, ending, last.index, old),
    ]
    why = f"{old} went on acknowledging writes after {new} had taken over, and nothing fenced it"
    return Diagnosis(why, lines, (first.time, last.time))


def no_primary(group: Group, violation: Violation, proof: list[Op]) -> Diagnosis | None:
    """A failover that was due.  Any other wait has the usual story."""
    old, since, until = violation.leader, violation.since, violation.until
    if old is None or since is None or until is None:
        return waits.no_leader(group, violation, proof)
    replicas, obstacle = join_names(violation.servers), describe_obstacle(violation.numbers)
    winner = group.leadership_at(until + POLL_NS) if "recovered_s" in violation.numbers else None
    lines = [
        StoryLine(violation.time, f"The bound of {violation.numbers['bound_s']:g} s runs out, with no promotion"),
        _cause(group, old, since, since + POLL_NS),
        StoryLine(since, f"From here on, the deciders could promote {replicas}") if not obstacle else None,
        _promotion(group, winner.host, until) if winner else waits.ending(group, violation, until, None),
    ]
    why = f"the settings rule out every failover: {obstacle}" if obstacle else f"the deciders could reach {replicas}"
    return Diagnosis(f"Nobody replaced {old}{' in time' if winner else ''}; {why}", lines, (since, until))


def _promotion(group: Group, host: str, time: int, detail: str = "") -> StoryLine:
    return StoryLine(time, f"{host} becomes the {group.words.leader}{detail}", host=host)


def _cause(group: Group, host: str, since: int, until: int) -> StoryLine | None:
    """The fault that did the most to a primary."""
    return fault_line(strongest(group.hits(host, since, until), since, until))
