"""A run on hosts that has ended: what there is of it is judged, and made small if it passed."""

from __future__ import annotations

import gzip
import shutil
from pathlib import Path

import msgspec

from onethrone.checker.history import HistoryError
from onethrone.checker.schema import InvalidValue
from onethrone.checker.verdict import Verdict, check
from onethrone.harness.campaign import coverage, follow_up
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.journal import Job, read_spec
from onethrone.harness.campaign.outcome import JobOutcome, JobProblem, failure_of
from onethrone.harness.campaign.plan import PLAN, CampaignPlan
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.common.exit_codes import HOSTS_FAILED
from onethrone.harness.results import verdict_file
from onethrone.harness.results.best_effort import warn_on_error

COMPACT_FILES = ("results.json", "plan.toml", "schedule.json", "history.jsonl.gz")
"""What is left of a passing run on hosts."""

HOST_REASONS = frozenset({"starved", "hindered", "events-missing", "late-ops", "clock-error", "in-doubt"})
"""Codes of the reasons for which a run's hosts make it unknown."""
SYSTEM_REASONS = frozenset({"crashed", "slow-boot", "contradicted"})
"""Codes of the reasons that point at the system under test.  A repeat that goes well must not hide them."""


def judge(campaign: Path, folder: Path, how: str, why: str) -> None:
    """Judges the run in a job's folder, and saves the outcome there.

    `how` it ended: "whole"; "failed", in the harness, for the reason `why`; "late", at a deadline, which `why` names;
    or "cut", by the campaign's own end.
    """
    plan = read_plan(campaign / PLAN)
    job = read_spec(folder).job
    run = run_folder(folder)
    log = str((folder / "log").relative_to(campaign))
    found = JobOutcome()
    trouble = JobProblem(why, job.seed, "" if run is None else str(run.relative_to(campaign)), log)
    hosts_failed = follow_up.json_output(folder).get(HOSTS_FAILED) is True
    codes: set[str] = set()
    if run is None or not (run / "history.jsonl").exists():
        trouble.why = why or "it left no history"
        hosts_failed |= how == "late"  # before the history begins, a run waits for nothing but its hosts
        found.judged("unknown", cut=how == "cut")
        if how != "cut":
            found.harness.append(trouble)
    else:
        found.folder = trouble.folder
        try:
            verdict = check(run)
        except (HistoryError, InvalidValue) as error:
            trouble.why = f"its history cannot be judged: {error}"
            found.judged("unknown")
            found.harness.append(trouble)
        else:
            codes = {reason.code for reason in verdict.unknown}
            _count(verdict, plan, job, how, trouble, found)
            _add_extras(run, verdict, job, found)
    by_hosts = (hosts_failed or bool(codes & HOST_REASONS)) and not codes & SYSTEM_REASONS
    found.repeat = by_hosts and bool(found.unknown) and not (job.repeats or job.canary)
    found.bytes = outcomes.size_of(folder)
    outcomes.save(found, folder)


def _count(verdict: Verdict, plan: CampaignPlan, job: Job, how: str, trouble: JobProblem, found: JobOutcome) -> None:
    whole = how == "whole"
    found.judged(verdict.valid if whole or verdict.valid is False else "unknown", cut=how == "cut")
    found.summary = verdict.summary
    if not job.bug:
        found.longest = verdict.longest
    found.complaints = verdict.reported_errors
    found.seconds, found.ops = verdict.run["length_s"], verdict.run["ops"]
    if verdict.valid is False:
        failure = failure_of(verdict, plan.setting(job.setting), job.bug, job.seed)
        failure.folder = found.folder
        found.failed(failure)
    elif whole and verdict.valid == "unknown":
        found.unknowns.append(msgspec.structs.replace(trouble, why=verdict.summary))
    if how in ("failed", "late"):
        found.harness.append(trouble)


def _add_extras(run: Path, verdict: Verdict, job: Job, found: JobOutcome) -> None:
    """Adds the coverage, writes a missing report, and makes a passing run small.  None of it can cost the verdict."""
    from onethrone.harness.report.page import report_run, system_and_version

    with warn_on_error(f"{run}: its coverage cannot be counted"):
        found.system = system_and_version(run)
        if not job.bug:
            found.coverage = coverage.read_history(run)
            for stretch in found.coverage.slowest:
                stretch.run = found.folder
    if not (run / "report.html").exists():
        with warn_on_error(f"{run}: the verdict cannot be written"):
            verdict_file.write(verdict, run / "results.json")
        report_run(run, verdict)
    if found.valid and not job.bug and not found.complaints:
        with warn_on_error(f"{run}: it cannot be made small"):
            compact(run)


def run_folder(folder: Path) -> Path | None:
    """The run's own folder below its job's: the newest, since a run that was refused may have left one behind."""
    found = sorted(path for path in folder.glob("*/*Z*") if path.is_dir() and not path.is_symlink())
    return found[-1] if found else None


def compact(run: Path) -> None:
    """Makes a passing run small: its history compressed, and without logs, journals and report."""
    history = run / "history.jsonl"
    half = run / ".history.half"
    with history.open("rb") as plain, gzip.open(half, "wb", compresslevel=6) as packed:
        shutil.copyfileobj(plain, packed)
    half.replace(run / "history.jsonl.gz")
    for path in run.iterdir():
        if path.name in COMPACT_FILES:
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
