"""Judges a run on hosts after it has exited, writes its report, and compacts its folder if it passed."""

from __future__ import annotations

import gzip
import shutil
from pathlib import Path

import msgspec

from onethrone.checker.fast_runs import UNCONFIRMED
from onethrone.checker.history import HistoryError
from onethrone.checker.schema import InvalidValue
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign import coverage
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.fast_findings import Misses, Suspected
from onethrone.harness.campaign.journal import Job, read_spec
from onethrone.harness.campaign.outcome import JobOutcome, JobProblem, Limited, failure_of
from onethrone.harness.campaign.plan import PLAN, CampaignPlan
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.common.exit_codes import HOSTS_FAILED
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.series import pool
from onethrone.harness.series.child import json_output

COMPACT_FILES = ("results.json", "report.html", "schedule.json", "history.jsonl.gz", "*.toml", "*.files")
"""The files that remain of a passing run on hosts.  The last two match its plan, and its TOML system with its files."""

ATTEMPTS_MAX = 3
"""Maximum number of runs of a seed whose hosts make it unknown.  A night has thousands, and one unknown spoils it."""
HOST_REASONS = pool.STARVED_REASONS | {"hindered", "events-missing"}
"""Codes of the reasons for which a run's hosts make it unknown."""
SYSTEM_REASONS = frozenset({"crashed", "slow-boot", "contradicted", "epoch-inferred", "too-few-acts"})
"""Codes of the reasons that point at the system under test.  A repeat that goes well must not hide them."""


def judge(campaign: Path, folder: Path, ending: str, why: str) -> None:
    """Judge the run in a job's folder, and save the outcome there.

    Args:
        ending: "complete"; "failed" if the harness failed; "late" if it missed a deadline; or "aborted" if the
            campaign stopped it.
        why: What failed, or which deadline it missed.
    """
    plan = read_plan(campaign / PLAN)
    job = read_spec(folder).job
    run = run_folder(folder)
    log = str((folder / "log").relative_to(campaign))
    outcome = JobOutcome()
    problem = JobProblem(why, job.seed, "" if run is None else str(run.relative_to(campaign)), log)
    hosts_failed = json_output(folder).get(HOSTS_FAILED) is True
    codes: set[str] = set()
    if run is None or not _has_history(run):
        problem.why = why or "it left no history"
        hosts_failed |= ending == "late"  # before the history begins, a run waits for nothing but its hosts
        outcome.judged("unknown", aborted=ending == "aborted")
        if ending != "aborted":
            outcome.harness.append(problem)
    else:
        outcome.folder = problem.folder
        try:
            verdict = recheck(run)
        except (HistoryError, InvalidValue) as error:
            problem.why = f"its history cannot be judged: {error}"
            outcome.judged("unknown")
            outcome.harness.append(problem)
        else:
            codes = {reason.code for reason in verdict.unknown}
            _count(verdict, plan, job, ending, problem, outcome)
            _add_extras(run, verdict, job, outcome)
    by_hosts = (hosts_failed or bool(codes & HOST_REASONS)) and not codes & SYSTEM_REASONS
    outcome.repeat = by_hosts and bool(outcome.unknown) and not job.canary and job.attempt < ATTEMPTS_MAX
    outcome.starved = pool.starved(codes)
    outcome.bytes = outcomes.size_of(folder)
    outcomes.save(outcome, folder)


def _has_history(run: Path) -> bool:
    """The file is empty until the servers' programs are known."""
    return (run / "history.jsonl").exists() and (run / "history.jsonl").stat().st_size > 0


def _count(
    verdict: Verdict, plan: CampaignPlan, job: Job, ending: str, problem: JobProblem, outcome: JobOutcome
) -> None:
    complete = ending == "complete"
    outcome.judged(verdict.valid if complete or verdict.valid is False else "unknown", aborted=ending == "aborted")
    outcome.summary, outcome.words = verdict.summary, verdict.words
    if outcome.aborted:
        return
    outcome.note_checked(verdict)
    if not job.bug:
        outcome.longest = verdict.longest
    outcome.limited = Limited.of(verdict, outcome.folder)
    outcome.misses, outcome.suspected = Misses.of(verdict, outcome.folder), Suspected.of(verdict, outcome.folder)
    outcome.reported_errors = verdict.reported_errors
    outcome.seconds, outcome.ops = verdict.run["length_s"], verdict.run["ops"]
    if verdict.valid is False:
        failure = failure_of(verdict, plan.target(job.target), job.bug, job.seed)
        failure.folder = outcome.folder
        outcome.failed(failure)
    elif complete and {reason.code for reason in verdict.unknown} == {UNCONFIRMED}:
        outcome.unknown, outcome.unconfirmed = 0, 1
    elif complete and verdict.valid == "unknown":
        outcome.unknowns.append(msgspec.structs.replace(problem, why=verdict.summary))
    if ending in ("failed", "late"):
        outcome.harness.append(problem)


def _add_extras(run: Path, verdict: Verdict, job: Job, outcome: JobOutcome) -> None:
    """Add the coverage, write the report, and compact a passing run.  No error here changes the verdict."""
    from onethrone.harness.report.page import report_run, system_and_version

    with warn_on_error(f"{run}: its coverage cannot be counted"):
        outcome.system = system_and_version(run)
        if not job.bug and not outcome.aborted:
            outcome.coverage = coverage.read_history(run)
            for election in outcome.coverage.slowest:
                election.run = outcome.folder
    if not (run / "results.json").exists():
        with warn_on_error(f"{run}: the verdict cannot be written"):
            verdict_file.write(verdict, run / "results.json")
    passed = bool(outcome.valid) and not job.bug and not outcome.reported_errors
    if passed or not (run / "report.html").exists():
        report_run(run, verdict, link_logs=not passed)
    if passed:
        with warn_on_error(f"{run}: it cannot be compacted"):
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
