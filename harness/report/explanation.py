"""The story of a violation: what its proof shows, and at most seven events.

    n1 took over, and writes from n2's time as leader are lost. n2 and n3 had restarted without their term.
      26.252 s  n1 is killed (until 34.210 s).
      26.376 s  n2, the leader, acknowledges a write that will be lost (and more, until 28.101 s).
      28.239 s  n1, n2 and n3 are killed (until 29.730 s).
      38.771 s  n1 becomes the leader of term 3.
      63.732 s  The final read on n1 lacks 35 writes.

`harness.report.causes` finds the events.  The rules of a story:

1.  It says only what the history shows.
2.  Its lines are in true order: a fault stands where it took effect, not where it was verified.
3.  If there is room, it has the test's last note before the violation.
4.  It names the change of members that was undecided when the harm was done.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.roster import Roster
from onethrone.harness.report.causes import circumstances, leases, servers, waits, writes
from onethrone.harness.report.causes.lines import LINES_MAX, Diagnosis, ExplanationLine
from onethrone.harness.report.causes.record import Group, RunRecord
from onethrone.harness.report.formatting import sentence, timestamp, visible
from onethrone.harness.report.narrative import describe_note
from onethrone.nemesis.formatting import join_names

NEAR_NS = 15_000_000_000
"""A fault that took effect at most this long before the harm is shown together with it."""
MARGIN_MIN_NS = 100_000_000

REASONING: dict[str, Callable[[Group, Violation, list[Op]], Diagnosis | None]] = {
    **dict.fromkeys(["two-leaders", "epoch-reused"], servers.second_leader),
    "two-primaries": servers.two_primaries,
    **dict.fromkeys(["leader-behind", "no-quorum", "no-evidence"], servers.wrong_leader),
    **dict.fromkeys(["epoch-decreased", "double-vote", "vote-forgotten"], servers.contradiction),
    **dict.fromkeys(["epoch-not-stored", "vote-not-stored"], servers.contradiction),
    "epoch-not-accepted": servers.epoch_not_accepted,
    **dict.fromkeys(["crash", "cannot-start"], servers.crash),
    "lost-write": writes.lost_write,
    "duplicate-write": writes.duplicate,
    **dict.fromkeys(["aborted-read", "garbage-read"], writes.wrong_read),
    "stale-read": writes.stale_read,
    **dict.fromkeys(writes.LIST_ANOMALIES, writes.list_anomaly),
    **dict.fromkeys(["no-leader", "gray-outage"], waits.no_leader),
    "stale-leader": waits.stale_leader,
    "not-serving": waits.not_serving,
    "did-not-reconnect": waits.did_not_reconnect,
    "not-caught-up": waits.not_caught_up,
    "overlap": leases.overlap,
    "failover-timeout": leases.failover_timeout,
    "token-reused": leases.bad_token,
    "token-decreased": leases.bad_token,
    "worked-after-expiry": leases.worked_after_expiry,
}
"""By code: what reads the proof of a violation.  It returns None if the proof is not as it expects."""


class Explanation(NamedTuple):
    """Why and how a promise broke.  All of its text is safe to print."""

    why: str
    lines: list[ExplanationLine]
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


NO_EXPLANATION = Explanation("", [], [], [], None)
"""The story of a run that broke no promise."""


def explanation_of(
    ops: Iterable[Op], verdict: Verdict, guarantee: str | None = None, is_shrunk: bool = False
) -> Explanation | None:
    """The story of the worst violation, or of the worst one of `guarantee`; None if there is none.

    Args:
        ops: The whole history, which may be in the order of the file.
        verdict: The verdict on it.
        guarantee: The name of a promise.
        is_shrunk: Whether `shrink` made the run, so that all of its faults belong to the story.

    Raises:
        HistoryError: `ops` reads a file, and cannot.
    """
    violations = verdict.worst_first
    violation = next((violation for violation in violations if guarantee in (None, violation.guarantee)), None)
    return None if violation is None else tell(RunRecord.of(ops, violations, is_shrunk), violation)


def tell(record: RunRecord, violation: Violation) -> Explanation:
    """The story of one of the record's violations."""
    group, proof, reasoning = record.group_of(violation), record.proof(violation), REASONING.get(violation.code)
    cause = (reasoning(group, violation, proof) if reasoning and proof else None) or servers.any_proof(
        group, violation, proof
    )
    cause = _with_change(cause, record.timeline.roster)
    if violation.group and not group.has_one_leader:
        cause = cause._replace(
            why=f"In {group.words.group} {violation.group} on {join_names(group.voters)}: {cause.why}"
        )
    if cause.scope:
        cause = circumstances.add_to(cause, cause.scope, group, violation)
    elif record.is_shrunk:
        cause = leases.with_every_fault(cause, record.timeline)
    notes = [note for note in record.timeline.notes if note.time <= violation.time]
    lines = [*cause.lines, *(ExplanationLine(note.time, describe_note(note.text), note.op) for note in notes[-1:])]
    return explanation_from(cause._replace(lines=lines, servers=cause.servers or violation.servers), record)


def explanation_from(cause: Diagnosis, record: RunRecord) -> Explanation:
    """Cuts a cause to the size of a story."""
    lines = _most_important(cause.lines)
    faults = list(dict.fromkeys([*cause.faults, *(line.fault for line in lines if line.fault is not None)]))
    lines.sort(key=lambda line: (line.time, line.fault is None))
    return Explanation(
        cause.why and sentence(cause.why, record.timeline.transitions),
        [_printable(line, record) for line in lines],
        faults,
        list(cause.servers),
        _focus(cause.moment, lines, record.timeline.now),
    )


def _with_change(cause: Diagnosis, roster: Roster) -> Diagnosis:
    undecided = [change for change in roster.changes.values() if change.is_undecided(*cause.moment)]
    if not undecided:
        return cause
    return cause._replace(why=f"{cause.why}. At the time, {undecided[-1].noun} was still pending")


def _most_important(candidates: Iterable[ExplanationLine | None]) -> list[ExplanationLine]:
    """The first lines that fit.  Each event is told once."""
    lines: dict[tuple[int, str], ExplanationLine] = {}
    for line in filter(None, candidates):
        if len(lines) < LINES_MAX:
            lines.setdefault((line.time, line.fault or line.text), line)
    return list(lines.values())


def _focus(moment: tuple[int, int], lines: list[ExplanationLine], end: int) -> tuple[int, int]:
    since, until = moment
    since = min([since, *(line.time for line in lines if line.fault and line.time >= since - NEAR_NS)])
    margin = max(MARGIN_MIN_NS, (until - since) // 8)
    return max(0, since - margin), min(max(end, until), until + margin)


def _printable(line: ExplanationLine, record: RunRecord) -> ExplanationLine:
    return line._replace(
        text=sentence(line.text, record.timeline.transitions), fault=line.fault and visible(line.fault)
    )


def _plain(line: ExplanationLine) -> str:
    return f"{timestamp(line.time):>10}  {line.text}{' (inferred)' if line.inferred else ''}"
