"""Decides which runs a campaign deletes, so that a campaign of any length fits on its disk.

Runs are sorted into *shelves* (`totals.shelf_of`), each with its own limit. All passing runs share one shelf, and each
target has one shelf per failure and per kind of inconclusive run. So a common failure never pushes out a rare one.
When a shelf has more runs than the plan allows:

1.  A run stays if the campaign report links to it: a target's slowest elections and longest times, the first run with
    each error that its servers logged, the first run of a failure with each impact, and the worst run of each warning.
    A run also stays if a shrink or a rerun needs it.
2.  Of the other runs, those with logged errors are deleted last.
3.  Among equals, the run that is closest to its predecessor is deleted, so that the rest are spread over the campaign.

Only the compressed outcome of a deleted run remains (`outcome.archive`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.harness.campaign.analysis.totals import PASSING, Shelf, Totals
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.planning.plan import Retention

SLOWEST = 3
"""Number of a system's slowest elections that the campaign report shows."""
ERRORS_MAX = 20
"""Maximum number of distinct errors per target whose first run is always kept."""


class Highlights(NamedTuple):
    """The measurements and errors of a run that may make it worth keeping."""

    target: str
    slowest_ms: list[float]
    longest_s: tuple[float | None, ...]
    """The fields of `LongestTimes`, and the longest wait in `Misses`."""
    errors: list[str]
    """The signatures of the errors that its servers reported."""

    @classmethod
    def of(cls, target: str, outcome: JobOutcome) -> Highlights:
        """Extracts the highlights from the outcome of one run."""
        slowest_ms = [election.ms for election in outcome.coverage.slowest[:SLOWEST]]
        errors = [error.signature for error in outcome.reported_errors]
        return cls(target, slowest_ms, (*msgspec.structs.astuple(outcome.longest), outcome.misses.longest_s), errors)


def overfull(totals: Totals, limits: Retention) -> list[Shelf]:
    """Returns the shelves (categories of kept runs) that have more runs than the plan allows."""
    sizes = Counter(run.shelf for run in totals.kept.values())
    return [shelf for shelf, size in sizes.items() if size > (limits.passing if shelf == PASSING else limits.failing)]


def next_to_remove(totals: Totals, limits: Retention, runs: Mapping[str, Highlights]) -> str | None:
    """Returns the job id of the next run to delete, or None if no run can or must be deleted.

    `runs` has the highlights of each run in `totals.kept`, in the same order.
    """
    targets = {run.target for run in runs.values()}
    staying = set(_needed_runs(totals)).union(
        *(_linked_runs({name: run for name, run in runs.items() if run.target == target}) for target in targets)
    )
    for shelf in overfull(totals, limits):
        gaps = _gaps([name for name in runs if totals.kept[name].shelf == shelf])
        if free := [name for name in gaps if name not in staying]:
            return min(free, key=lambda name: (bool(runs[name].errors), gaps[name]))
    return None


def _gaps(names: Collection[str]) -> dict[str, int]:
    """Maps each job id to the difference between its number and that of the preceding job in `names`.

    The ids are sorted first, because parallel runs finish in any order.
    """
    numbers = sorted((int(name[1:]), name) for name in names)
    return {name: later - earlier for (later, name), (earlier, _) in zip(numbers, [(0, ""), *numbers], strict=False)}


def _needed_runs(totals: Totals) -> Iterator[str]:
    """Yields the ids of runs that must be kept: examples of all findings, and inputs of other jobs."""
    folders = [pending.job.run for pending in totals.pending.values()]
    folders += [runs.suspected.folder for runs in totals.by_target.values()]
    for target in {target for target, _ in totals.by_target}:
        folders += [count.folder for count in totals.of(target).warnings.values()]
    for group in totals.groups.values():
        folders += [failure.folder for seen in group.occurrences.values() for failure in seen.notable]
        folders += [result.get("source", "") for result in group.follow_ups.values()]
    yield from (name for folder in folders for name in Path(folder).parts[1:2])  # "runs/ID/...", or empty
    yield from (pending.job.repeats for pending in totals.pending.values())


def _linked_runs(runs: Mapping[str, Highlights]) -> set[str]:
    """Returns the ids of one target's runs that the report links to for their record times or logged errors."""
    elections = sorted(((ms, name) for name, run in runs.items() for ms in run.slowest_ms), key=lambda each: -each[0])
    first_with_error: dict[str, str] = {}
    for name, run in runs.items():
        for error in run.errors:
            first_with_error.setdefault(error, name)
    linked = {*(name for _, name in elections[:SLOWEST]), *list(first_with_error.values())[:ERRORS_MAX]}
    for times_s in zip(*(run.longest_s for run in runs.values()), strict=True):
        if longest_s := max(time_s or 0 for time_s in times_s):
            linked.add(list(runs)[times_s.index(longest_s)])
    return linked
