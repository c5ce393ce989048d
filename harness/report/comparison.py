"""The leaders of an incident beside those of a run that repeats it, and whether they match.

Names, epochs and times differ between two clusters, and so does who wins an election.  So two sequences match if they
have the same number of changes, and each goes to another server in both, or to the same server in both.

    incident   zk3 -> zk2 -> zk2            another, the same
    run        n1  -> n3  -> n3             another, the same: a match

A change of which the logs show only one side matches either kind.  With many groups, one group of each is compared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise, zip_longest
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.history import read
from onethrone.checker.plural import plural
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.report.changes import incident_file
from onethrone.harness.report.changes.incident_file import Gap, Incident
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.formatting import duration, visible
from onethrone.harness.report.incident_text import table
from onethrone.harness.report.incident_words import gap_length, notable_gap
from onethrone.harness.report.leader_changes import leader_changes

ROWS_MAX = 30


class Step(NamedTuple):
    """A leader, and how it came to lead.  The texts are safe to print."""

    host: str | None
    """None if the logs do not show who led, or if nobody did."""
    leader: str
    change: str
    """Why the leader before it was lost, and for how long there was none; empty for the first."""


class Comparison(NamedTuple):
    """Both sequences, and a sentence on whether they match."""

    incident: list[Step]
    run: list[Step]
    matches: bool
    sentence: str

    @property
    def rows(self) -> list[tuple[str, str, str, str]]:
        """The leader and its change in the incident, and the same in the run; at most `ROWS_MAX`."""
        pairs = list(zip_longest(self.incident, self.run, fillvalue=Step(None, "", "")))
        return [(old.leader, old.change, new.leader, new.change) for old, new in pairs[:ROWS_MAX]]

    def __str__(self) -> str:
        """For a terminal."""
        return "\n".join([self.sentence, *table([("the incident", "", "this run", ""), *self.rows])])

    def to_dict(self) -> dict[str, object]:
        """For JSON: the hosts of both sequences, and whether they match."""
        hosts = {"incident": [step.host for step in self.incident], "run": [step.host for step in self.run]}
        return {"matches": self.matches, **hosts}


def of_run(folder: Path, words: Vocabulary) -> Comparison | None:
    """Compares the run in this folder with the incident that it repeats; None if it has none.  Raises HistoryError."""
    incident = incident_file.read(folder)
    return None if incident is None else compare(incident, leader_changes(read(folder)), words)


def compare(incident: Incident, elections: Sequence[LeaderChange], words: Vocabulary) -> Comparison:
    """Compares an incident with the elections of a run."""
    gap = notable_gap(incident)
    group = gap.group if gap else next((leader.group for leader in incident.leaders), None)
    changes = Counter(election.group for election in elections)
    in_run = group if group in changes else max(changes, key=changes.__getitem__, default=None)
    before = list(_steps([change for change in incident.changes if change.group == group], words))
    now = list(_steps([change for change in elections if change.group == in_run], words))
    counts = [max(0, len(steps) - 1) for steps in (before, now)]
    differences = (n for n, kinds in enumerate(zip(_kinds(before), _kinds(now), strict=False), 1) if _differ(*kinds))
    differing, changed = next(differences, None), f"{plural(counts[0], 'change')} of {words.leader}"
    if not before or not now:
        sentence = f"There is nothing to compare: {'this run' if before else 'the incident'} shows no {words.leader}."
    elif counts[0] != counts[1]:
        sentence = f"This run does not match the incident, which had {changed}. The run had {counts[1]}."
    elif differing:
        sentence = (
            f"This run does not quite match the incident. Both had {changed}, "
            f"but in change {differing} the old {words.leader} won again in only one of them."
        )
    else:
        sentence = f"This run matches the incident: both had {changed}."
    return Comparison(before, now, bool(before and now) and counts[0] == counts[1] and not differing, sentence)


def _kinds(steps: Sequence[Step]) -> list[bool | None]:
    """For each change, whether the same server won again; None if that is not known."""
    return [old.host == new.host if old.host and new.host else None for old, new in pairwise(steps)]


def _differ(one: bool | None, other: bool | None) -> bool:
    return None not in (one, other) and one != other


def _steps(changes: Sequence[LeaderChange], words: Vocabulary) -> Iterator[Step]:
    for position, change in enumerate(changes):
        length = duration(max(0, change.length_ns))
        if isinstance(change, Gap):
            is_shutdown, length = change.is_routine and change.new_op is None, gap_length(change)
            if change.is_same_leadership or (change.is_partial and position) or is_shutdown:
                continue
        if change.cause != "start" and not position:
            yield Step(change.old_leader, visible(change.old_leader or "not in the logs"), "")
        epoch = "" if change.epoch is None else f", {words.epoch} {change.epoch}"
        fault = f" ({change.fault})" if change.fault else ""
        why = "" if change.cause == "start" else f"{change.cause.replace('-', ' ')}{fault}, {length}"
        yield Step(change.new_leader, visible(f"{change.new_leader or 'nobody'}{epoch}"), visible(why))
