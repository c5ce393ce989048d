"""Adds up the data that only the jobs' outcome files have: coverage, logged errors, problems, and a row per run.

Outcomes are expensive to read. So each is added once, and the sum is cached in `.report/aggregate.json`. A cache that
cannot be read is rebuilt. Every list has a size limit, so the sum does not grow with the length of the campaign.
"""

from __future__ import annotations

import itertools
import os
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from onethrone.checker.reported_errors import LoggedError, describe_count
from onethrone.checker.vocabulary import ZAB, Vocabulary
from onethrone.harness.campaign.analysis.totals import CountedJob, RunCounts, Totals, read_totals
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.coverage import Coverage, add_counts
from onethrone.harness.campaign.jobs.outcome import JobProblem
from onethrone.harness.campaign.journal import Amount, Job, Measure, UnixTime
from onethrone.harness.filesystem import files
from onethrone.harness.report.formatting import truncate

CACHE = ".report/aggregate.json"
ROWS_MAX = 300
PROBLEMS_MAX = 50
REPORTED_ERRORS_MAX = 200
PERIODS_MAX = 1000
SUMMARY_MAX = 400
"""Maximum number of characters of a run's summary in its row."""
VERDICTS = ("failed", "inconclusive", "unconfirmed", "passed", "aborted")


class HostRunRow(msgspec.Struct):
    """One run in the report's list of runs."""

    job: Job
    at: UnixTime
    word: str
    """The run's verdict (`Tally.word`), or "repeated" if the run was discarded and its rerun counts instead."""
    seconds: Measure
    epochs: Amount
    faults: Amount
    summary: str
    folder: str
    harness: str
    reported_errors: Amount = 0
    """Number of errors that the run's servers logged."""


class RunProblem(msgspec.Struct):
    """Why a run is inconclusive, or what failed in the harness."""

    id: str
    target: str
    why: str
    seed: int
    folder: str
    log: str
    at: UnixTime


class ReportedErrorStats(msgspec.Struct):
    """How often a target's servers logged one kind of error."""

    first: LoggedError
    """Its first occurrence."""
    target: str
    run: str
    """The folder of that run."""
    count: Amount = 0
    runs: Amount = 0

    @property
    def description(self) -> str:
        """The error's signature and its count, as text for the user."""
        return describe_count(self.count, self.first.signature)


class SystemSum(msgspec.Struct):
    """The sum of one target's outcomes."""

    target: str
    system: str = ""
    """The name of the system, with its version."""
    words: Vocabulary = ZAB
    coverage: Coverage = msgspec.field(default_factory=Coverage)
    """The coverage of the runs without a planted bug."""
    longest: dict[str, tuple[Measure, str]] = {}
    """For each field of `LongestTimes`, that time and the folder of the first run on hosts that had it."""
    period_s: Annotated[float, msgspec.Meta(ge=1, le=1e11)] = 1.0
    periods: dict[Amount, dict[str, Amount]] = {}
    """Number of a period since 1970 -> verdict -> number of runs that were counted then."""

    def add_verdicts(self, at: float, counts: RunCounts) -> None:
        """Counts verdicts in the period that contains the Unix time `at`. Merges periods in pairs if there are too
        many.
        """
        verdicts = {word: runs for word in VERDICTS if (runs := getattr(counts, word))}
        if counts.word == "warnings":
            verdicts = {"warnings": counts.passed}
        add_counts(self.periods.setdefault(int(at / self.period_s), {}), verdicts)
        while len(self.periods) > PERIODS_MAX:
            shorter, self.periods, self.period_s = self.periods, {}, 2 * self.period_s
            for number, runs in shorter.items():
                add_counts(self.periods.setdefault(number // 2, {}), runs)


class OutcomeSum(msgspec.Struct, forbid_unknown_fields=True):
    """The sum of the jobs' outcomes.  The cache of an earlier version has other fields, so it is rebuilt."""

    jobs: Amount = 0
    """Number of jobs that it includes."""
    by_system: list[SystemSum] = []
    rows: list[HostRunRow] = []
    rows_left_out: Amount = 0
    inconclusive_runs: list[RunProblem] = []
    harness: list[RunProblem] = []
    """The first harness failures, except in runs that a rerun has replaced."""
    reported_errors: dict[str, ReportedErrorStats] = {}
    """By target and signature."""

    def of(self, target: str) -> SystemSum:
        """Returns the sum for a target, and first adds an empty sum if the target has none."""
        for system in self.by_system:
            if system.target == target:
                return system
        self.by_system.append(SystemSum(target))
        return self.by_system[-1]

    def coverage(self) -> Coverage:
        """Returns the combined coverage of all targets."""
        total = Coverage()
        for system in self.by_system:
            total.add(system.coverage)
        return total


def read(campaign: Path, *, update_cache: bool = True) -> tuple[Totals, OutcomeSum]:
    """Returns a campaign's journal totals and the sum of its outcomes. Raises UsageError."""
    aggregate = files.read_record(campaign / CACHE, OutcomeSum) or OutcomeSum()
    cached, numbers = aggregate.jobs, itertools.count(1)

    def add(counted: CountedJob) -> None:
        if next(numbers) > cached:
            aggregate.jobs += 1
            _add(aggregate, campaign, counted.job, counted.runs, counted.at)

    totals = read_totals(campaign, add)
    _forget_removed_folders(aggregate, campaign)
    if update_cache:
        with suppress(OSError):  # the folder may be read-only
            _save(aggregate, campaign)
    return totals, aggregate


def _forget_removed_folders(aggregate: OutcomeSum, campaign: Path) -> None:
    """Clears the paths of runs that have been deleted, so that the report does not link to them."""

    def if_kept(path: str) -> str:
        return path if os.path.exists(campaign / path) else ""

    for row in aggregate.rows:
        row.folder = if_kept(row.folder)
    for error in aggregate.reported_errors.values():
        error.run = if_kept(error.run)
    for problem in (*aggregate.inconclusive_runs, *aggregate.harness):
        problem.folder, problem.log = if_kept(problem.folder), if_kept(problem.log)


def _add(aggregate: OutcomeSum, campaign: Path, job: Job, counts: RunCounts, at: float) -> None:
    """Reads the outcome file of a counted job, and adds it to `aggregate`."""
    outcome = outcomes.load(campaign / "runs" / job.id) or outcomes.JobOutcome()
    _add_problems(aggregate, job, counts, outcome, at)
    if not (job.canary or counts.repeat):
        _add_to_system(aggregate, job, outcome)
        _add_times(aggregate.of(job.target), counts, outcome.folder, at)
        _add_reported_errors(aggregate, job, outcome)
    if job.repeats and not counts.aborted:
        _withdraw(aggregate, job.repeats)
    _add_row(aggregate, job, counts, outcome, at)


def _add_problems(aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, at: float) -> None:
    """Adds a run's inconclusive reasons and harness failures to the lists in `aggregate`, up to `PROBLEMS_MAX` each."""
    inconclusive_runs = [] if job.canary else outcome.inconclusive_runs
    failures = outcome.harness
    if counts.harness and not failures:
        failures = [
            JobProblem(
                counts.repeat or counts.given_up or "the run's outcome.json cannot be read", job.seed, f"runs/{job.id}"
            )
        ]
    for problems, new in ((aggregate.inconclusive_runs, inconclusive_runs), (aggregate.harness, failures)):
        problems += [
            RunProblem(job.id, job.target, p.why, p.seed, p.folder, p.log, at)
            for p in new[: PROBLEMS_MAX - len(problems)]
        ]


def _add_to_system(aggregate: OutcomeSum, job: Job, outcome: outcomes.JobOutcome) -> None:
    """Adds a run's coverage to its target's sum, unless it has a planted bug, and updates the system's name."""
    total = aggregate.of(job.target)
    total.system = max(outcome.system, total.system, key=len)
    if outcome.words != ZAB:
        total.words = outcome.words
    if not job.bug:
        total.coverage.add(outcome.coverage)


def _add_times(total: SystemSum, counts: RunCounts, folder: str, at: float) -> None:
    """Adds a run's verdict to the target's chart over time, and records any new longest time with the run's folder."""
    total.add_verdicts(at, counts)
    for name, time_s in msgspec.structs.asdict(counts.longest).items():
        if time_s and time_s > total.longest.get(name, (0, ""))[0]:
            total.longest[name] = time_s, folder


def _add_reported_errors(aggregate: OutcomeSum, job: Job, outcome: outcomes.JobOutcome) -> None:
    """Counts the errors that a run's servers logged, up to `REPORTED_ERRORS_MAX` distinct errors."""
    for error in outcome.reported_errors:
        key = f"{job.target} {error.signature}"
        if key in aggregate.reported_errors or len(aggregate.reported_errors) < REPORTED_ERRORS_MAX:
            stats = aggregate.reported_errors.setdefault(key, ReportedErrorStats(error, job.target, outcome.folder))
            stats.count += error.count
            stats.runs += 1


def _withdraw(aggregate: OutcomeSum, name: str) -> None:
    """Removes a run that was rerun from the lists of problems, and marks its row as "repeated"."""
    aggregate.inconclusive_runs = [problem for problem in aggregate.inconclusive_runs if problem.id != name]
    aggregate.harness = [problem for problem in aggregate.harness if problem.id != name]
    for row in aggregate.rows:
        if row.job.id == name:
            row.word = "repeated"


def _add_row(aggregate: OutcomeSum, job: Job, counts: RunCounts, outcome: outcomes.JobOutcome, at: float) -> None:
    """Adds a run to the report's list of runs, and drops an older row if the list exceeds `ROWS_MAX`."""
    row = HostRunRow(
        job,
        at,
        counts.word,
        outcome.seconds,
        outcome.coverage.epochs,
        outcome.coverage.verified(),
        truncate(outcome.summary, SUMMARY_MAX),
        outcome.folder,
        outcome.harness[0].why if outcome.harness else "",
        sum(error.count for error in outcome.reported_errors),
    )
    aggregate.rows.append(row)
    if len(aggregate.rows) > ROWS_MAX:
        # Drop the oldest row with the most common target and verdict, so that rare results stay.
        sorts = [(row.job.target, row.word) for row in aggregate.rows]
        del aggregate.rows[sorts.index(Counter(sorts).most_common(1)[0][0])]
        aggregate.rows_left_out += 1


def _save(aggregate: OutcomeSum, campaign: Path) -> None:
    """Writes `aggregate` to the campaign's cache file, unless the cache folder is a symbolic link. Raises OSError."""
    path = campaign / CACHE
    if not path.parent.is_symlink():  # the campaign's folder may be untrusted
        path.parent.mkdir(exist_ok=True)
        files.write_atomically(path, msgspec.json.encode(aggregate))
