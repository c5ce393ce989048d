"""What fast runs show that does not count by itself (`checker.fast_runs`), and which of them are repeated.

The model.  A run whose only doubt is an unconfirmed violation has a verdict of its own in a campaign, "unconfirmed".
It is listed, and leaves the campaign's verdict alone.  A *confirmation* repeats its schedule at the user's own
settings, and counts like any other run.  It takes many times as long, and the same overlap may occur in every fast
run.  The rules:

1.  Of a target's runs with one type of violation, the first is repeated, then the second, fourth, eighth, and so on.
2.  These runs have one confirmation at a time.  If another is due meanwhile, it goes to the next such run.
3.  A type of violation that has come back needs no more.

Example: 5,000 runs show an overlap.  If it never comes back, 13 of them are repeated.  If it does at once, one is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import format_duration
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.journal import Job, Measure, RelativePath, RunsOfJob


class Misses(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs with waits that missed only a fast bound (`Verdict.fast_misses`)."""

    runs: RunsOfJob = 0
    longest_s: Measure = 0.0
    folder: str = ""
    """The run with the longest one, relative to the campaign."""

    @classmethod
    def of(cls, verdict: Verdict, folder: str) -> Misses:
        """The figures of a single run."""
        return cls(1, verdict.fast_misses[0].numbers["duration_s"], folder) if verdict.fast_misses else cls()

    def __add__(self, other: Misses) -> Misses:
        return replace(max(self, other, key=lambda misses: misses.longest_s), runs=self.runs + other.runs)

    @property
    def sentence(self) -> str:
        """Empty if there are none."""
        if not self.runs:
            return ""
        return (
            f"In {plural(self.runs, 'run')}, the cluster missed the deadline for the shortened timeouts, but met the "
            "deadline for your normal timeouts. This does not count as a failure. "
            f"The longest wait was {format_duration(self.longest_s)} ({self.folder})."
        )


class Suspected(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs with unconfirmed violations (`Verdict.unconfirmed`), and what became of them."""

    runs: RunsOfJob = 0
    codes: tuple[str, ...] = ()
    folder: RelativePath = ""
    """The first of the runs, relative to the campaign."""
    repeated: RunsOfJob = 0
    came_back: RunsOfJob = 0
    """The confirmations that were valid or invalid, and those of them that showed the violation again."""

    @classmethod
    def of(cls, verdict: Verdict, folder: str) -> Suspected:
        """The figures of a single run."""
        codes = tuple(dict.fromkeys(violation.code for violation in verdict.unconfirmed))
        return cls(1, codes, folder) if codes else cls()

    def __add__(self, other: Suspected) -> Suspected:
        return Suspected(
            self.runs + other.runs,
            tuple(dict.fromkeys(self.codes + other.codes)),
            self.folder or other.folder,
            self.repeated + other.repeated,
            self.came_back + other.came_back,
        )

    @property
    def sentence(self) -> str:
        """Empty if there are none, or if the violation came back: then it is among the failures."""
        if not self.runs or self.came_back:
            return ""
        titles = [catalog.title_of(code) or f"{code.removeprefix(PREFIX)} was violated" for code in self.codes]
        what = join_with_and(titles)
        if self.repeated:
            result = (
                f"This was not reproduced in {plural(self.repeated, 'rerun')} with your normal timeouts, "
                "so it does not count as a failure."
            )
        else:
            result = "A rerun with your normal timeouts is still pending."
        return f"In {plural(self.runs, 'run')} with shortened timeouts, {what} (see {self.folder}). {result}"


class Suspect(NamedTuple):
    """A fast run that is to be repeated."""

    job: Job
    suspected: Suspected


class Confirmations:
    """Applies the rules to the runs of a journal, in the order in which they were counted."""

    def __init__(self) -> None:
        self.open: dict[str, Suspect] = {}
        """By id, the fast runs whose confirmation has not been counted."""
        self._seen: Counter[tuple[str, str]] = Counter()
        self._repeated: Counter[tuple[str, str]] = Counter()
        self._confirmed: set[tuple[str, str]] = set()
        """All three are by target and code."""

    def note(self, job: Job, suspected: Suspected) -> None:
        """Takes in a run, and adds it to `open` if it is to be repeated."""
        keys = {(job.target, code) for code in suspected.codes} - self._confirmed
        self._seen.update(keys)
        busy = {(each.job.target, code) for each in self.open.values() for code in each.suspected.codes}
        if any(self._seen[key] >= 2 ** self._repeated[key] for key in keys - busy):
            self._repeated.update(keys)
            self.open[job.id] = Suspect(job, suspected)

    def settle(self, name: str, codes: Collection[str]) -> Suspect:
        """Ends the confirmation of an `open` run.  It had violations with these codes.  Returns what to add to sums."""
        job, suspected = self.open.pop(name)
        came_back = {(job.target, code) for code in suspected.codes if code in codes}
        self._confirmed |= came_back
        return Suspect(job, Suspected(repeated=1, came_back=int(bool(came_back))))
