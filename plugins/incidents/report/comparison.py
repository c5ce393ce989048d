"""Compares the leader changes of an incident with those of a run that tries to reproduce it.

Names, epochs and times differ between two clusters, and so does the winner of an election. So two sequences match if
they have the same number of changes, and each change goes to another server in both, or to the same server in both.

    incident   zk3 -> zk2 -> zk2            another, the same
    run        n1  -> n3  -> n3             another, the same

Each change in the run must also have a cause that would produce the incident's logs, and an outage whose length is
within `FACTOR` of the incident's. A change whose cause or length the logs do not show matches nothing.

If the logs show only the old or only the new leader, or the old leader merely stepped down, any winner matches. If
there are several groups, one group of the incident is compared with one group of the run.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise, zip_longest
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker.history import read
from onethrone.checker.text.plural import plural
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.harness.report.changes.record import Cause, LeaderChange
from onethrone.harness.report.elections.leader_changes import leader_changes
from onethrone.harness.report.formatting import duration, visible
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline
from onethrone.plugins.incidents.analysis import summary_file
from onethrone.plugins.incidents.analysis.summary_file import Incident, LeaderGap
from onethrone.plugins.incidents.report.terminal_text import table
from onethrone.plugins.incidents.report.wording import EXCERPT_NS, gap_length, notable_gap

ROWS_MAX = 30
FACTOR = 5
"""Two outages are of the same order of magnitude if neither is more than this many times the other."""
BRIEF_NS = 200_000_000
"""Shorter outages count as this long."""
TIMEOUT_NS = 10_000_000_000
"""How much an outage may exceed its lower bound, if the logs give no upper one."""

_DEAD = ("killed", "stopped", "crashed")
_STALLED = ("paused", "cpu-throttle", "disk-slow")
_ALIKE: dict[Cause, tuple[str, ...]] = {
    "crashed": ("killed", "crashed"),
    "failed": ("crashed",),
    "paused": _STALLED,
    "disk-failed": ("disk-failing",),
    "store-slow": ("store-slow", "isolated"),
    "store-lost": ("store-lost", "store-slow", "isolated", "refused"),
    "store-error": ("store-lost", "refused"),
    "lock-lost": (*_STALLED, "isolated", "store-lost", "store-slow"),
    "lost-quorum": ("lost-quorum", "isolated", "abandoned"),
    "deposed": ("deposed", "disrupted"),
    "disconnected": (*_DEAD, "refuse"),
    "unresolved": ("dns", "new-address"),
    "silent": (*_DEAD, *_STALLED, "isolated"),
    "unreachable": (*_DEAD, *_STALLED, "isolated"),
    "unknown": (),
}
"""Maps a cause in logs to the causes and fault types in a run that would be logged that way.

A cause that is not listed matches only itself.
"""
_TROUBLES = ("disk-slow", "disk-full", "disk-failing", "cpu-throttle")
"""The fault types that a run reports only as suspects. Here they count as the cause of the leader change."""


class LeaderStep(NamedTuple):
    """One leader in a sequence of leaders, and how it took over. The texts are safe to print."""

    host: str | None
    """None if the logs do not show who led, or if nobody did."""
    leader: str
    change: str
    """Why the previous leader was lost, and how long there was no leader. Empty for the first leader."""
    source: LeaderChange | None = None


class SequenceComparison(NamedTuple):
    """The leader sequences of an incident and a run, and a sentence that says whether they match."""

    incident: list[LeaderStep]
    run: list[LeaderStep]
    matches: bool
    sentence: str

    @property
    def rows(self) -> list[tuple[str, str, str, str]]:
        """The table rows, at most `ROWS_MAX`: a leader and its change in the incident, then in the run."""
        pairs = list(zip_longest(self.incident, self.run, fillvalue=LeaderStep(None, "", "")))
        return [(old.leader, old.change, new.leader, new.change) for old, new in pairs[:ROWS_MAX]]

    def __str__(self) -> str:
        """Returns the sentence and the table, for a terminal."""
        return "\n".join([self.sentence, *table([("the incident", "", "this run", ""), *self.rows])])

    def to_dict(self) -> dict[str, object]:
        """Returns the result for JSON output: whether the sequences match, the sentence, and their hosts."""
        hosts = {"incident": [step.host for step in self.incident], "run": [step.host for step in self.run]}
        return {"matches": self.matches, "sentence": self.sentence, **hosts}


def compare_run_folder(folder: Path, words: Vocabulary) -> SequenceComparison | None:
    """Compares the run in this folder with the incident that it repeats. Raises HistoryError.

    Returns None if the run repeats no incident.
    """
    incident = summary_file.read(folder)
    if incident is None:
        return None
    changes = leader_changes(read(folder))
    return compare(incident, changes, words, Timeline.of(read(folder)).faults.values())


def compare(
    incident: Incident, elections: Sequence[LeaderChange], words: Vocabulary, faults: Collection[InjectedFault] = ()
) -> SequenceComparison:
    """Compares an incident with the elections of a run."""
    gap = notable_gap(incident)
    group = gap.group if gap else next((leader.group for leader in incident.leaders), None)
    changes = Counter(election.group for election in elections)
    in_run = group if group in changes else max(changes, key=changes.__getitem__, default=None)
    before = list(_steps([change for change in incident.changes if change.group == group], words))
    now = list(_steps([change for change in elections if change.group == in_run], words))
    counts = [max(0, len(steps) - 1) for steps in (before, now)]
    changed = f"{plural(counts[0], f'{words.leader} change')}"
    if not before or not now:
        where = "this run" if before else "the incident"
        sentence = f"There is nothing to compare: Onethrone found no {words.leader} in {where}."
        return SequenceComparison(before, now, False, sentence)
    differences = [] if counts[0] == counts[1] else [f"The incident had {changed}, but this run had {counts[1]}."]
    for number, (old, new) in enumerate(zip(pairwise(before), pairwise(now), strict=False), 1):
        clauses = [*_cause_and_length(old[1].source, new[1].source, faults)]
        is_chance = new[1].source is not None and new[1].source.cause in ("deposed", "disrupted", "resigned")
        if {_won_again(*old), _won_again(*new)} == {True, False} and not is_chance:
            clauses.append(f"the old {words.leader} was reelected in one of them but not in the other")
        if clauses:
            differences.append(f"In {words.leader} change {number}, {'; '.join(clauses)}.")
    if differences:
        return SequenceComparison(
            before, now, False, " ".join(["This run does not match the incident.", *differences[:3]])
        )
    if not counts[0]:
        return SequenceComparison(
            before,
            now,
            False,
            f"There is nothing to compare: Onethrone found no {words.leader} change in the incident or in this run.",
        )
    sentence = (
        f"This run matches the incident: both had {changed}, with the same cause and an outage of similar length."
    )
    return SequenceComparison(before, now, True, sentence)


def _won_again(old: LeaderStep, new: LeaderStep) -> bool | None:
    """Returns True if both steps have the same leader, or None if either leader is unknown."""
    return old.host == new.host if old.host and new.host else None


def _cause_and_length(
    gap: LeaderChange | None, change: LeaderChange | None, faults: Collection[InjectedFault]
) -> Iterator[str]:
    """Yields one clause if the incident's gap and the run's change differ in cause, and one for length."""
    if not isinstance(gap, LeaderGap) or change is None:
        yield "Onethrone found no leaderless period in the incident"
        return
    blamed = next((fault for fault in faults if fault.id == change.fault), None)
    fault_type = blamed.type if blamed else ""
    causes = {fault_type} if fault_type in _TROUBLES else {change.cause, fault_type}
    causes |= {fault.type for fault in faults if fault.type == "dns" and _overlaps(fault, change)}
    alike = _ALIKE.get(gap.cause, (gap.cause,))
    if any(clue.kind == "renewal-timeout" for clue in gap.clues[:1]):
        alike = _ALIKE["store-lost"]  # the line is the same however the lock service failed
    if causes.intersection(alike) <= set(_DEAD if gap.kept_running else ()):
        cause = f"{change.cause}{f' ({fault_type})' if fault_type else ''}"
        theirs = "is unknown" if gap.cause == "unknown" else f"was {gap.cause}"
        yield visible(f"the incident's cause {theirs}, while this run's cause was {cause}")
    is_open = gap.new_leader is None and not gap.has_unnamed_successor
    (least_ns, most_ns), length_ns = _likely_ns(gap), max(change.length_ns, BRIEF_NS)
    is_unknown = not (gap.figure_ns or least_ns or is_open) and (gap.at_most_ns or math.inf) > FACTOR * TIMEOUT_NS
    stalled = blamed.started if blamed and fault_type in _STALLED else None  # a run counts a stalled leader as leading
    is_shorter = least_ns > FACTOR * max(length_ns, change.until - (stalled or change.since))
    if is_unknown or is_shorter or (length_ns > FACTOR * most_ns and not is_open):
        yield (
            f"the incident's outage lasted {gap_length(gap)}, while this run's lasted "
            f"{duration(max(0, change.length_ns))}"
        )


def _likely_ns(gap: LeaderGap) -> tuple[int, int]:
    """Returns the likely minimum and maximum length of an outage, in nanoseconds.

    Assumes that the clocks agree, and that no failure went unnoticed for long.
    """
    is_upper_bound = gap.ended_earlier or gap.is_uncertain
    least_ns = gap.at_least_ns or (0 if is_upper_bound else gap.figure_ns or 0)
    likely_ns = max(least_ns, gap.figure_ns or 0) + TIMEOUT_NS
    return least_ns, likely_ns if gap.at_most_ns is None else max(min(gap.at_most_ns, likely_ns), BRIEF_NS)


def _overlaps(fault: InjectedFault, change: LeaderChange) -> bool:
    """Returns True if the fault was active at some time during the leader change."""
    return fault.started is not None and fault.started <= change.until and (fault.stopped or math.inf) >= change.since


def _steps(changes: Sequence[LeaderChange], words: Vocabulary) -> Iterator[LeaderStep]:
    """Yields the sequence of leaders in these changes, skipping shutdowns and gaps that changed no leader."""
    for position, change in enumerate(changes):
        length = duration(max(0, change.length_ns))
        if isinstance(change, LeaderGap):
            is_shutdown, length = change.is_routine and change.new_op is None, gap_length(change)
            if change.is_same_leadership or (change.is_partial and position) or is_shutdown:
                continue
            if not position and change.old_leader is None and change.length_ns < EXCERPT_NS and len(changes) > 1:
                change = replace(change, cause="start")  # noqa: PLW2901 - the election with which the logs begin
        if change.cause != "start" and not position:
            yield LeaderStep(change.old_leader, visible(change.old_leader or "unknown"), "")
        epoch = "" if change.epoch is None else f", {words.epoch} {change.epoch}"
        fault = f" ({change.fault})" if change.fault else ""
        why = "" if change.cause == "start" else f"{change.cause.replace('-', ' ')}{fault}, {length}"
        yield LeaderStep(change.new_leader, visible(f"{change.new_leader or 'nobody'}{epoch}"), visible(why), change)
