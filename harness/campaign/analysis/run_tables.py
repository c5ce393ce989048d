"""The tables of a campaign's report that list single runs: the runs themselves, problems, and logged errors.

Every table has a size limit, so the report does not grow with the length of the campaign. Paths of runs that have been
deleted are empty, so that nothing links to them.
"""

from __future__ import annotations

import os
from collections import defaultdict, deque
from functools import cached_property
from pathlib import Path

import msgspec

from onethrone.checker.analysis.reported_errors import LoggedError, describe_count
from onethrone.harness.campaign.analysis.run_list import CampaignRun
from onethrone.harness.campaign.analysis.totals import Totals
from onethrone.harness.campaign.journal import Job
from onethrone.harness.report.formatting import truncate

ROWS_MAX = 300
PROBLEMS_MAX = 50
REPORTED_ERRORS_MAX = 200
SUMMARY_MAX = 400
"""Maximum number of characters of a run's summary in its row."""


class HostRunRow(msgspec.Struct):
    """One run in the report's list of runs."""

    job: Job
    at: float
    word: str
    """The run's verdict (`JobOutcome.word`). A discarded run is "inconclusive" while it counts, and then "repeated"."""
    seconds: float
    epochs: int
    faults: int
    summary: str
    folder: str
    harness: str
    reported_errors: int
    """Number of errors that the run's servers logged."""


class RunProblem(msgspec.Struct):
    """Why a run is inconclusive, or what failed in the harness."""

    id: str
    target: str
    why: str
    seed: int
    folder: str
    log: str
    at: float


class ReportedErrorStats(msgspec.Struct):
    """How often a target's servers logged one kind of error."""

    first: LoggedError
    """Its first occurrence."""
    target: str
    run: str
    """The folder of that run."""
    count: int = 0
    runs: int = 0

    @property
    def description(self) -> str:
        """The error's signature and its count, as text for the user."""
        return describe_count(self.count, self.first.signature)


class RunTables:
    """The tables of the campaign in a folder. Each is built when it is first used."""

    def __init__(self, campaign: Path, totals: Totals) -> None:
        self._campaign, self._totals = campaign, totals

    @cached_property
    def rows(self) -> list[HostRunRow]:
        """Up to `ROWS_MAX` runs, oldest first. Old runs with the commonest target and verdict are left out first."""
        runs = self._totals.settled_runs
        alike: defaultdict[tuple[str, str], deque[int]] = defaultdict(deque)
        for position, run in enumerate(runs):
            alike[run.job.target, self._word(run)].append(position)
        for _ in range(self.rows_left_out):
            max(alike.values(), key=len).popleft()
        return [self._row(runs[position]) for position in sorted(each for kept in alike.values() for each in kept)]

    @property
    def rows_left_out(self) -> int:
        """The number of runs that the table omits, because it is limited to `ROWS_MAX` rows."""
        return max(0, len(self._totals.runs) - ROWS_MAX)

    @cached_property
    def inconclusive_runs(self) -> list[RunProblem]:
        """An entry for each of the first `PROBLEMS_MAX` runs that are inconclusive without a harness error."""
        runs = [run for run in self._totals.overall.records if run.outcome.verdict == "inconclusive"]
        return [self._problem(run) for run in [run for run in runs if not run.outcome.error][:PROBLEMS_MAX]]

    @cached_property
    def harness(self) -> list[RunProblem]:
        """An entry for each of the first `PROBLEMS_MAX` runs with a harness error.

        Self-tests are included. Discarded runs that no longer count, usually because they were rerun, are not.
        """
        runs = [run for run in self._totals.runs if run.outcome.error and run.job.id not in self._totals.superseded]
        return [self._problem(run) for run in runs[:PROBLEMS_MAX]]

    @cached_property
    def reported_errors(self) -> dict[tuple[str, str], ReportedErrorStats]:
        """The first `REPORTED_ERRORS_MAX` distinct errors that servers logged, by target and signature."""
        errors: dict[tuple[str, str], ReportedErrorStats] = {}
        for job, outcome, *_ in self._totals.overall.all_records:
            for error in outcome.reported_errors:
                key = job.target, error.signature
                if key not in errors and len(errors) < REPORTED_ERRORS_MAX:
                    errors[key] = ReportedErrorStats(error, job.target, self._if_kept(outcome.folder))
                if key in errors:
                    errors[key].count += error.count
                    errors[key].runs += 1
        return errors

    def _word(self, run: CampaignRun) -> str:
        """Returns a run's verdict for its row. A discarded run is "repeated" if superseded, or else "inconclusive"."""
        return "repeated" if run.is_superseded and not run.job.is_experiment else run.outcome.counted_as

    def _row(self, run: CampaignRun) -> HostRunRow:
        """Returns a run's table row, with its verdict, length, counts, shortened summary, and folder if it was kept."""
        outcome = run.outcome
        return HostRunRow(
            run.job,
            run.at,
            self._word(run),
            outcome.seconds,
            outcome.coverage.epochs,
            outcome.coverage.verified(),
            truncate(outcome.summary, SUMMARY_MAX),
            self._if_kept(outcome.folder),
            outcome.error,
            sum(error.count for error in outcome.reported_errors),
        )

    def _problem(self, run: CampaignRun) -> RunProblem:
        """Returns a run's entry for a list of problems: its harness error or else its summary, its seed and paths.

        The paths of the run's folder and log are "" if they were deleted.
        """
        job, outcome = run.job, run.outcome
        folder, log = self._if_kept(outcome.folder or f"runs/{job.id}"), self._if_kept(f"runs/{job.id}/log")
        return RunProblem(job.id, job.target, outcome.error or outcome.summary, job.seed, folder, log, run.at)

    def _if_kept(self, path: str) -> str:
        """Returns a path in the campaign's folder if it still exists, and otherwise an empty string."""
        return path if os.path.exists(self._campaign / path) else ""
