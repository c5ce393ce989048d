"""The story of a violation: why it happened, in one sentence, and how, in at most five lines.

    n2 and n3 forgot their term when they restarted, so n1 could win an election with an outdated log (inferred).
    26.252 s  n1 is killed, and misses the writes. [f2]
    26.376 s  Write 102, the first that is lost, is acknowledged while n2 leads term 4.
    28.239 s  n2 and n3 are killed, and restart without their term (0, down from 4). [f3]
    38.771 s  n1 becomes the leader of term 3 without the writes. (inferred)
    53.732 s  The final read on n1 lacks 35 writes.

`harness.report.causes` does the reasoning.  The rules of a story:

1.  Its lines are in true order: a fault stands where it took effect, not where it was verified.
2.  It names at most two faults.  If it names none, it says so.
3.  What the history only suggests is marked as inferred.
4.  If there is room, it has the test's last note before the violation.
5.  It names the change of members that was undecided when the harm was done, or else one that had just taken effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.roster import Roster
from onethrone.harness.report.causes import (
    crashes,
    elections,
    leases,
    lists,
    primaries,
    reads,
    surroundings,
    waits,
    writes,
)
from onethrone.harness.report.causes.lines import FAULTS_MAX, Diagnosis, StoryLine, change_line
from onethrone.harness.report.causes.record import Group, RunRecord
from onethrone.harness.report.formatting import sentence, timestamp, visible
from onethrone.harness.report.narrative import describe_note, describe_op

LINES_MAX = 5
NEAR_NS = 15_000_000_000
"""A fault that took effect at most this long before the harm is shown together with it."""
MARGIN_MIN_NS = 100_000_000

REASONING: dict[str, Callable[[Group, Violation, list[Op]], Diagnosis | None]] = {
    "two-leaders": elections.second_leader,
    "two-primaries": primaries.two_primaries,
    "epoch-reused": elections.second_leader,
    "epoch-decreased": elections.forgetting,
    "epoch-not-accepted": elections.epoch_not_accepted,
    "double-vote": elections.forgetting,
    "vote-forgotten": elections.forgetting,
    "epoch-not-stored": elections.not_stored,
    "vote-not-stored": elections.not_stored,
    "leader-behind": elections.leader_behind,
    "lost-write": writes.lost_write,
    "aborted-read": writes.aborted_read,
    "garbage-read": writes.garbage_read,
    "stale-read": reads.stale_read,
    "duplicate-write": lists.duplicate,
    "forked-list": lists.two_orders,
    "reordered-append": lists.two_orders,
    "duplicate-append": lists.duplicate,
    "phantom-append": lists.phantom,
    "stale-list": lists.stale_list,
    "no-quorum": elections.without_quorum,
    "no-evidence": elections.without_quorum,
    "crash": crashes.crash,
    "cannot-start": crashes.crash,
    "no-leader": waits.no_leader,
    "gray-outage": waits.gray_outage,
    "not-serving": waits.not_serving,
    "stranded": waits.stranded,
    "stale-leader": waits.stale_leader,
    "overlap": leases.overlap,
    "no-takeover": leases.no_takeover,
    "token-reused": leases.bad_token,
    "token-decreased": leases.bad_token,
    "acted-after-expiry": leases.acted_after_expiry,
}
"""By code: from the group, the violation and its ops to its cause, or else None.  A violation whose code is not here
gets a story of what happened around it."""
WITH_REPLICATION = REASONING | {"lost-write": primaries.lost_write, "no-leader": primaries.no_primary}


class Story(NamedTuple):
    """Why and how a promise broke.  All of its text is safe to print."""

    why: str
    lines: list[StoryLine]
    """In the order of time."""
    faults: list[str]
    """The ids of the faults that it names, the likeliest cause first."""
    servers: list[str]
    """The servers to inspect."""
    focus: tuple[int, int] | None
    """The span that shows the harm and a fault that is near it, in nanoseconds of the run."""

    def __str__(self) -> str:
        """The story as plain text: `why`, and then a line of text for each line."""
        return "\n".join([self.why, *map(_plain, self.lines)])


NO_STORY = Story("", [], [], [], None)
"""The story of a run that broke no promise."""


def story_of(ops: Iterable[Op], verdict: Verdict, promise: str | None = None) -> Story | None:
    """The story of the worst violation, or of the worst one of `promise`; None if there is none.

    Args:
        ops: The whole history, which may be in the order of the file.
        verdict: The verdict on it.
        promise: The name of a promise.

    Raises:
        HistoryError: `ops` reads a file, and cannot.
    """
    violations = verdict.worst_first
    violation = next((violation for violation in violations if promise in (None, violation.promise)), None)
    return None if violation is None else tell(RunRecord.of(ops, violations), violation)


def tell(record: RunRecord, violation: Violation) -> Story:
    """The story of one of the record's violations."""
    by_code = WITH_REPLICATION if record.timeline.run and record.timeline.run.replication else REASONING
    proof, reasoning = record.proof(violation), by_code.get(violation.code)
    cause = reasoning(record.group_of(violation), violation, proof) if reasoning and proof else None
    is_unexplained = bool(violation.code) and reasoning is None
    cause = surroundings.around(record.group_of(violation), violation, proof) if is_unexplained else cause
    cause = cause or _only_the_proof(violation, proof, record.timeline.words)
    cause = _with_change(cause, record.timeline.roster)
    notes = [note for note in record.timeline.notes if note.time <= violation.time]
    lines = [*cause.lines, *(StoryLine(note.time, describe_note(note.text), note.op) for note in notes[-1:])]
    story = story_from(cause._replace(lines=lines, servers=cause.servers or violation.servers), record)
    is_blind = record.timeline.run is not None and not record.timeline.run.faults_known
    is_final = story.faults or is_unexplained or is_blind or not proof
    return story if is_final else story._replace(why=f"{story.why} No fault is implicated.")


def story_from(cause: Diagnosis, record: RunRecord) -> Story:
    """Cuts a cause to the size of a story."""
    lines = _most_important(cause.lines)
    faults = list(dict.fromkeys(line.fault for line in lines if line.fault is not None))
    why = cause.why and f"{cause.why}{' (inferred)' if cause.inferred else ''}"
    lines.sort(key=lambda line: (line.time, line.fault is None))
    return Story(
        why and sentence(why, record.timeline.transitions),
        [_printable(line, record) for line in lines],
        faults,
        list(cause.servers),
        _focus(cause.moment, lines, record.timeline.now),
    )


def _with_change(cause: Diagnosis, roster: Roster) -> Diagnosis:
    since, until = cause.moment
    begun = [change for change in roster.changes.values() if change.requested <= until and change.outcome != "fail"]
    undecided = [change for change in begun if change.decided is None or change.decided > since]
    recent = [change for change in begun if change.voters is not None and since - (change.decided or 0) <= NEAR_NS]
    if not (changes := undecided or recent) or any(line and line.op == changes[-1].op for line in cause.lines):
        return cause
    line = change_line(changes[-1], since)
    if not undecided:
        return cause._replace(lines=[*cause.lines[: LINES_MAX - 1], line, *cause.lines[LINES_MAX - 1 :]])
    why = f"{cause.why}; {changes[-1].noun} was undecided at the time"
    return cause._replace(why=why, lines=[*cause.lines[:2], line, *cause.lines[2:]])


def _only_the_proof(violation: Violation, proof: list[Op], words: Vocabulary) -> Diagnosis:
    lines = [StoryLine(op.time, describe_op(op, words), op.index) for op in proof]
    since, until = (violation.time if time is None else time for time in (violation.since, violation.until))
    return Diagnosis("The history does not show why", lines, (since, until))


def _most_important(candidates: Iterable[StoryLine | None]) -> list[StoryLine]:
    """The first lines that fit.  Each event is told once."""
    lines: dict[tuple[int, str], StoryLine] = {}
    for line in filter(None, candidates):
        faults = {other.fault for other in (*lines.values(), line)} - {None}
        if len(lines) < LINES_MAX and len(faults) <= FAULTS_MAX:
            lines.setdefault((line.time, line.fault or line.text), line)
    return list(lines.values())


def _focus(moment: tuple[int, int], lines: list[StoryLine], end: int) -> tuple[int, int]:
    since, until = moment
    since = min([since, *(line.time for line in lines if line.fault and line.time >= since - NEAR_NS)])
    margin = max(MARGIN_MIN_NS, (until - since) // 8)
    return max(0, since - margin), min(max(end, until), until + margin)


def _printable(line: StoryLine, record: RunRecord) -> StoryLine:
    return line._replace(
        text=sentence(line.text, record.timeline.transitions), fault=line.fault and visible(line.fault)
    )


def _plain(line: StoryLine) -> str:
    marks = f"{f' [{line.fault}]' if line.fault else ''}{' (inferred)' if line.inferred else ''}"
    return f"{timestamp(line.time):>10}  {line.text}{marks}"
