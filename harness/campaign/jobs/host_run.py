"""Judges a run on hosts after it has exited, writes its report, and compacts its folder if it passed.

A run is *lost* if it has no verdict through no fault of the system: its process was killed or hung, the harness or the
hosts failed, the disk was full, or the machine stood still.  The rules:

1.  A lost run adds to no figure, and its seed runs again (`harness.campaign.analysis.totals`).
2.  A violation counts, however its run ended.  The times of a run that was disturbed do not.
3.  A run that casts doubt on the system is not lost, since a repeat that goes well would hide the doubt.
    That does not hold after a standstill, which makes boots slow and reports late, and lets hosts stop their servers.

Example: a run is killed in its storm.  If two servers had led one epoch by then, it is invalid.  Otherwise it is lost.
"""

from __future__ import annotations

import gzip
import shutil
from collections.abc import Sequence
from pathlib import Path

import msgspec

from onethrone.checker.history import HistoryError
from onethrone.checker.results import UNCONFIRMED, Reason, format_duration
from onethrone.checker.schema import InvalidValue
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.fast_findings import Misses, Suspected
from onethrone.harness.campaign.jobs.outcome import JobOutcome, JobProblem, Limited, failure_of
from onethrone.harness.campaign.journal import Job, read_spec
from onethrone.harness.campaign.planning.plan import PLAN, CampaignPlan
from onethrone.harness.campaign.planning.plan import read as read_plan
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.series import pool
from onethrone.harness.series.process import Ending, ending_of

COMPACT_FILES = ("results.json", "report.html", "schedule.json", "history.jsonl.gz", "*.toml", "*.files")
"""The files that remain of a passing run on hosts.  The last two match its plan, and its TOML system with its files."""

HOST_REASONS = pool.STARVED_REASONS | {"hindered", "events-missing"}
"""Codes of the reasons for which a run's hosts make it unknown."""
SYSTEM_REASONS = frozenset({"crashed", "slow-boot", "contradicted", "epoch-inferred", "disturbed"})
"""Codes of the reasons that point at the system under test (rule 3)."""


def check_run(campaign: Path, folder: Path, ending: str, why: str) -> None:
    """Judge the run in a job's folder, and save the outcome there.

    Args:
        ending: "complete"; "failed" if it could not finish; or "aborted" if the campaign was interrupted.
        why: What failed.
    """
    plan = read_plan(campaign / PLAN)
    job = read_spec(folder).job
    run = run_folder(folder)
    log = str((folder / "log").relative_to(campaign))
    problem = JobProblem(why, job.seed, "" if run is None else str(run.relative_to(campaign)), log)
    outcome, verdict, reported = JobOutcome(), None, ending_of(folder)
    if run is None or not _has_history(run):
        problem.why = why or "the run did not record a history"
    else:
        outcome.folder = problem.folder
        try:
            verdict = recheck(run)
        except (HistoryError, InvalidValue) as error:
            problem.why = why or f"the run's history cannot be checked: {error}"
    reasons = verdict.inconclusive if verdict else []
    is_violated = verdict is not None and verdict.valid is False
    if ending == "aborted" and not is_violated:
        outcome.aborted = 1
    elif not is_violated and (cause := _cause_of_loss(problem.why, reported, reasons)):
        outcome.inconclusive, outcome.harness, outcome.lost = 1, [msgspec.structs.replace(problem, why=cause)], True
    elif verdict is None:
        outcome.inconclusive, outcome.harness = 1, [problem]
    else:
        _count(verdict, plan, job, ending, problem, outcome)
    if run is not None and verdict is not None:
        is_disturbed = outcome.aborted or outcome.lost or outcome.harness or reported.stood_still_s
        _add_extras(run, verdict, job, outcome, has_figures=not (is_disturbed or job.bug))
    outcome.starved = pool.starved([reason.code for reason in reasons]) and not reported.stood_still_s
    outcome.bytes = outcomes.size_of(folder)
    outcomes.save(outcome, folder)


def _cause_of_loss(failure: str, reported: Ending, reasons: Sequence[Reason]) -> str:
    """Why a run without a violation is lost; empty if it is not.  `failure` is why it could not finish, if so."""
    if reported.stood_still_s:
        return f"the run was suspended or paused for {format_duration(reported.stood_still_s)}"
    if any(reason.code in SYSTEM_REASONS for reason in reasons):
        return ""
    by_hosts = next((reason.message for reason in reasons if reason.code in HOST_REASONS), "")
    return by_hosts if reported.system_failed else failure or by_hosts


def _has_history(run: Path) -> bool:
    """The file is empty until the servers' programs are known."""
    return (run / "history.jsonl").exists() and (run / "history.jsonl").stat().st_size > 0


def _count(
    verdict: Verdict, plan: CampaignPlan, job: Job, ending: str, problem: JobProblem, outcome: JobOutcome
) -> None:
    complete = ending == "complete"
    valid = verdict.valid_among_many
    outcome.count_verdict(valid if complete or valid is False else "unknown")
    outcome.note_checked(verdict)
    outcome.limited = Limited.of(verdict, outcome.folder)
    outcome.misses, outcome.suspected = Misses.of(verdict, outcome.folder), Suspected.of(verdict, outcome.folder)
    outcome.reported_errors = verdict.reported_errors
    outcome.seconds, outcome.ops = verdict.run["length_s"], verdict.run["ops"]
    if verdict.valid is False:
        failure = failure_of(verdict, plan.target(job.target), job.bug, job.seed)
        failure.folder = outcome.folder
        outcome.add_failure(failure)
    elif complete and {reason.code for reason in verdict.inconclusive} == {UNCONFIRMED}:
        outcome.inconclusive, outcome.unconfirmed = 0, 1
    elif complete and valid == "unknown":
        outcome.inconclusive_runs.append(msgspec.structs.replace(problem, why=verdict.summary))
    if ending == "failed":
        outcome.harness.append(problem)


def _add_extras(run: Path, verdict: Verdict, job: Job, outcome: JobOutcome, *, has_figures: bool) -> None:
    """Add the figures, write the report, and compact a passing run.  No error here changes the verdict."""
    from onethrone.harness.report.outputs.page import report_run, system_and_version

    outcome.summary, outcome.words = verdict.summary, verdict.words
    if has_figures:
        outcome.longest = verdict.longest
    with warn_on_error(f"{run}: cannot compute the run's coverage"):
        outcome.system = system_and_version(run)
        if has_figures:
            outcome.coverage = coverage.read_history(run)
            outcome.coverage.scenarios, outcome.coverage.snapshots = verdict.scenarios, verdict.snapshots
            for election in outcome.coverage.slowest:
                election.run = outcome.folder
    if not (run / "results.json").exists():
        with warn_on_error(f"{run}: cannot write results.json"):
            verdict_file.write(verdict, run / "results.json")
    passed = bool(outcome.passed) and not job.bug and not outcome.reported_errors
    if passed or not (run / "report.html").exists():
        report_run(run, verdict, link_logs=not passed)
    if passed:
        with warn_on_error(f"{run}: cannot compress the run's files"):
            compact(run)


def run_folder(folder: Path) -> Path | None:
    """The run's own folder below its job's: the newest, since a run that was refused may have left one behind."""
    runs = sorted(path for path in folder.glob("*/*Z*") if path.is_dir() and not path.is_symlink())
    return runs[-1] if runs else None


def compact(run: Path) -> None:
    """Compress a passing run's history, and remove its logs and journals."""
    history = run / "history.jsonl"
    partial = run / ".history.half"
    with history.open("rb") as plain, gzip.open(partial, "wb", compresslevel=6) as packed:
        shutil.copyfileobj(plain, packed)
    partial.replace(run / "history.jsonl.gz")
    for path in run.iterdir():
        if any(map(path.match, COMPACT_FILES)):
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
