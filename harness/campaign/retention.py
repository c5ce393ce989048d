"""Which runs on hosts a campaign removes, so that a night of any length fits its disk.

Runs are kept in *shelves* (`totals.shelf_of`): one for all passing runs, and for each target one for each failure and
for each way to be unknown.  So a common failure never pushes out a rare one.  When a shelf has more runs than the plan
allows:

1.  A run stays if the morning page points to it: a target's slowest elections and longest times, the first run with
    each error that its servers reported, and the first run of a failure with each damage.  So does a run that a shrink
    or a repeat needs.
2.  Of the others, those with reported errors go last.
3.  Among equals, the one that is closest to its predecessor goes, so that the rest is spread over the campaign.

Only the compressed outcome of a removed run remains (`outcome.archive`).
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
"""Number of a system's slowest elections that the morning page shows."""
ERRORS_MAX = 20
"""Maximum number of a target's distinct errors whose first run stays in any case."""


class Highlights(NamedTuple):
    """What may make a run worth reading."""

    target: str
    slowest_ms: list[float]
    longest_s: tuple[float | None, ...]
    """The fields of `LongestTimes`, the longest overlap that no lease can prevent, and the longest fast miss."""
    errors: list[str]
    """The signatures of the errors that its servers reported."""

    @classmethod
    def of(cls, target: str, outcome: JobOutcome) -> Highlights:
        slowest_ms = [election.ms for election in outcome.coverage.slowest[:SLOWEST]]
        errors = [error.signature for error in outcome.reported_errors]
        listed_s = (outcome.limited.longest_s, outcome.misses.longest_s)
        return cls(target, slowest_ms, (*msgspec.structs.astuple(outcome.longest), *listed_s), errors)


def overfull(totals: Totals, limits: Retention) -> list[Shelf]:
    """The shelves that have more runs than the plan allows."""
    sizes = Counter(run.shelf for run in totals.kept.values())
    return [shelf for shelf, size in sizes.items() if size > (limits.passing if shelf == PASSING else limits.failing)]


def next_to_remove(totals: Totals, limits: Retention, runs: Mapping[str, Highlights]) -> str:
    """The job id of a run that has to go; empty if there is none.  `runs` are those of `totals.kept`, in its order."""
    targets = {run.target for run in runs.values()}
    staying = set(_needed(totals)).union(
        *(_linked({name: run for name, run in runs.items() if run.target == target}) for target in targets)
    )
    for shelf in overfull(totals, limits):
        gaps = _gaps([name for name in runs if totals.kept[name].shelf == shelf])
        if free := [name for name in gaps if name not in staying]:
            return min(free, key=lambda name: (bool(runs[name].errors), gaps[name]))
    return ""


def _gaps(names: Collection[str]) -> dict[str, int]:
    """For each job, how many started between it and the one before it.  Runs that are side by side end in any order."""
    numbers = sorted((int(name[1:]), name) for name in names)
    return {name: later - earlier for (later, name), (earlier, _) in zip(numbers, [(0, ""), *numbers], strict=False)}


def _needed(totals: Totals) -> Iterator[str]:
    """The runs that stand for a failure or a remark, and those from which other jobs start."""
    folders = [pending.job.run for pending in totals.pending.values()]
    folders += [runs.suspected.folder for runs in totals.by_target.values()]
    for group in totals.groups.values():
        folders += [failure.folder for seen in group.occurrences.values() for failure in seen.notable]
        folders += [result.get("source", "") for result in group.follow_ups.values()]
    yield from (name for folder in folders for name in Path(folder).parts[1:2])
    yield from (pending.job.repeats for pending in totals.pending.values())


def _linked(runs: Mapping[str, Highlights]) -> set[str]:
    """Those of one target's runs that the morning page points to for their figures and errors."""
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
