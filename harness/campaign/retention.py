"""Decides which runs a campaign deletes, so that a campaign of any length fits on its disk.

Runs are sorted into *shelves*, each with its own limit. All passing runs share one shelf, and each
target has one shelf per failure and per kind of inconclusive run. So a common failure never pushes out a rare one.
When a shelf has more runs than the plan allows:

1.  A run stays if the campaign report links to it: a target's slowest elections and longest times, the first run with
    each error that its servers logged, the first run of a failure with each impact, and the worst run of each warning.
    A run also stays if a shrink or a rerun needs it.
2.  Of the other runs, those with logged errors are deleted last.
3.  Among equals, the run that is closest to its predecessor is deleted, so that the rest are spread over the campaign.

A deleted run still counts, because its record is in the journal.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping
from pathlib import Path

import msgspec

from onethrone.harness.campaign.analysis.run_list import CampaignRun
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.jobs.coverage import SLOWEST_SHOWN
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.planning.plan import Retention

ERRORS_MAX = 20
"""Maximum number of distinct errors per target whose first run is always kept."""
PASSING = "passing"
"""The shelf of all passing runs."""


def next_to_remove(totals: Totals, limits: Retention) -> str | None:
    """Returns the job id of the next run to delete, or None if no run can or must be deleted."""
    shelves: defaultdict[Hashable, list[str]] = defaultdict(list)
    by_target: defaultdict[str, dict[str, JobOutcome]] = defaultdict(dict)
    for name, run in totals.kept.items():
        shelves[_shelf_of(run)].append(name)
        by_target[run.job.target][name] = run.outcome
    for shelf, names in shelves.items():
        if len(names) > (limits.passing if shelf == PASSING else limits.failing):
            staying = set(_needed_runs(totals)).union(*map(_linked_runs, by_target.values()))
            gaps = _gaps(names)
            if free := [name for name in gaps if name not in staying]:
                return min(free, key=lambda name: (bool(totals.kept[name].outcome.reported_errors), gaps[name]))
    return None


def _shelf_of(run: CampaignRun) -> Hashable:
    """Returns the key by which runs are grouped when choosing the run folders to delete.

    All passed runs share a key. Other runs are grouped by target, verdict and cause, and self-tests by target.
    """
    job, outcome = run.job, run.outcome
    if job.canary:
        return job.target, "canary"
    if outcome.verdict == "passed":
        return PASSING
    signature = outcome.failure.signature if outcome.failure else None
    return job.target, outcome.verdict, bool(outcome.error), signature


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
    for pending in totals.pending.values():
        folders += [attempt.folder for attempt in totals.earlier_attempts(pending.job)]
    yield from (name for folder in folders for name in Path(folder).parts[1:2])  # "runs/ID/...", or empty


def _linked_runs(runs: Mapping[str, JobOutcome]) -> set[str]:
    """Returns the ids of one target's runs that the report links to for their record times or logged errors."""
    elections = [(election.ms, name) for name, run in runs.items() for election in run.coverage.slowest]
    elections.sort(key=lambda each: -each[0])
    first_with_error: dict[str, str] = {}
    for name, run in runs.items():
        for error in run.reported_errors:
            first_with_error.setdefault(error.signature, name)
    linked = {*(name for _, name in elections[:SLOWEST_SHOWN]), *list(first_with_error.values())[:ERRORS_MAX]}
    longest = [(*msgspec.structs.astuple(run.longest), run.misses.longest_s) for run in runs.values()]
    for times_s in zip(*longest, strict=True):
        if longest_s := max(time_s or 0 for time_s in times_s):
            linked.add(list(runs)[times_s.index(longest_s)])
    return linked
