"""Findings that need confirming because their runs had shortened timeouts (`checker.conclusions.shortened_timeouts`).

If an unconfirmed violation is the only reason that a run is inconclusive, a campaign gives the run a special verdict,
"unconfirmed". The run is listed, but does not change the campaign's verdict. A *confirmation* reruns its schedule with
normal timeouts, and counts like any other run. A confirmation takes many times as long, and the same overlap may occur
in every run with shortened timeouts. So only some runs are confirmed:

1.  Of a target's runs with one type of violation, the first is rerun, then the second, fourth, eighth, and so on.
2.  Only one of these confirmations is open at a time. If another is due meanwhile, it goes to the next such run.
3.  Once a type of violation has been reproduced, it needs no more confirmations.

Once any run with normal timeouts has failed with a type of violation, all runs of the same system that had that
violation count as failed, whether or not they were rerun. Otherwise a constant bug would look like a rare one.

Example: 5,000 runs show an overlap. If it is never reproduced, 13 of them are rerun. If the first rerun reproduces it,
no other run is rerun.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.history.custom import PREFIX
from onethrone.checker.model.results import format_duration
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.journal import Job, Measure, RelativePath, RunsOfJob


class Misses(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs that missed a deadline for shortened timeouts, but met the normal deadline (`Verdict.fast_misses`)."""

    runs: RunsOfJob = 0
    longest_s: Measure = 0.0
    folder: str = ""
    """The folder of the run with the longest wait, relative to the campaign."""

    @classmethod
    def of(cls, verdict: Verdict, folder: str) -> Misses:
        """Returns the missed deadlines of the single run in `folder`."""
        return cls(1, verdict.fast_misses[0].numbers["duration_s"], folder) if verdict.fast_misses else cls()

    def __add__(self, other: Misses) -> Misses:
        return replace(max(self, other, key=lambda misses: misses.longest_s), runs=self.runs + other.runs)

    @property
    def sentence(self) -> str:
        """A description of these runs for the user, or an empty string if there are none."""
        if not self.runs:
            return ""
        return (
            f"In {plural(self.runs, 'run')}, the cluster missed the deadline for the shortened timeouts, but met the "
            "deadline for your normal timeouts. This does not count as a failure. "
            f"The longest wait was {format_duration(self.longest_s)} ({self.folder})."
        )


class Suspected(msgspec.Struct, frozen=True, omit_defaults=True):
    """Runs with unconfirmed violations (`Verdict.unconfirmed`), and the results of their reruns."""

    runs: RunsOfJob = 0
    codes: tuple[str, ...] = ()
    folder: RelativePath = ""
    """The folder of the first such run, relative to the campaign."""
    repeated: RunsOfJob = 0
    """Number of reruns with normal timeouts that passed or failed."""
    came_back: RunsOfJob = 0
    """Number of the runs that count as failed, because their violation also occurred with normal timeouts."""

    @classmethod
    def of(cls, verdict: Verdict, folder: str) -> Suspected:
        """Returns the unconfirmed violations of the single run in `folder`."""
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
        """A description of these runs for the user, or an empty string if there are none."""
        if not self.runs:
            return ""
        titles = [catalog.title_of(code) or f"{code.removeprefix(PREFIX)} was violated" for code in self.codes]
        what = join_with_and(titles)
        if self.came_back:
            result = "This was also reproduced with your normal timeouts, so it counts as a failure."
        elif self.repeated:
            result = (
                f"This was not reproduced in {plural(self.repeated, 'rerun')} with your normal timeouts, "
                "so it does not count as a failure."
            )
        else:
            result = "A rerun with your normal timeouts is still pending."
        return f"In {plural(self.runs, 'run')} with shortened timeouts, {what} (see {self.folder}). {result}"


class Suspect(NamedTuple):
    """A run with shortened timeouts that is to be rerun with normal timeouts."""

    job: Job
    suspected: Suspected


class Confirmations:
    """Decides which runs to rerun with normal timeouts. Feed it the runs in the order in which they were counted."""

    def __init__(self) -> None:
        self.open: dict[str, Suspect] = {}
        """The runs whose confirmation has not been counted yet, by job id."""
        self.rerun: set[str] = set()
        """The ids of the runs whose confirmation passed or failed."""
        self._seen: Counter[tuple[str, str]] = Counter()
        self._repeated: Counter[tuple[str, str]] = Counter()
        self._confirmed: set[tuple[str, str]] = set()
        """`_seen`, `_repeated` and `_confirmed` are keyed by target and violation code."""

    def note(self, job: Job, suspected: Suspected) -> None:
        """Counts a run's unconfirmed violations, and adds the run to `open` if it should be rerun."""
        keys = {(job.target, code) for code in suspected.codes} - self._confirmed
        self._seen.update(keys)
        busy = {(each.job.target, code) for each in self.open.values() for code in each.suspected.codes}
        if any(self._seen[key] >= 2 ** self._repeated[key] for key in keys - busy):
            self._repeated.update(keys)
            self.open[job.id] = Suspect(job, suspected)

    def settle(self, name: str, codes: Collection[str], *, is_conclusive: bool = True) -> None:
        """Closes the confirmation of the `open` run `name`, given the violation `codes` that its rerun found."""
        job, suspected = self.open.pop(name)
        self._confirmed |= {(job.target, code) for code in suspected.codes if code in codes}
        if is_conclusive:
            self.rerun.add(name)
