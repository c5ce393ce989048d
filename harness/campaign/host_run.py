"""A run on hosts that has ended: what there is of it is judged, and made small if it passed."""

from __future__ import annotations

import gzip
import shutil
from pathlib import Path

import msgspec

from checker.history import HistoryError, read
from checker.verdict import check
from checker.vocabulary import RunOp, ValueProblem
from harness.campaign import coverage
from harness.campaign import outcome as outcomes
from harness.campaign.journal import Job, spec_in
from harness.campaign.outcome import CountedOutcome, Trouble, failure_of
from harness.campaign.plan import PLAN, CampaignPlan
from harness.campaign.plan import load as load_plan
from harness.results import verdict_file

THINNED = ("results.json", "plan.toml", "schedule.json", "history.jsonl.gz")
"""What is left of a passing run on hosts."""


def judge(campaign: Path, folder: Path, how: str, why: str) -> None:
    """`how` it ended: "whole"; "failed", in the harness, for the reason `why`; or "cut", by the campaign's own end."""
    plan = load_plan(campaign / PLAN)
    job = spec_in(folder).job
    run = run_folder(folder)
    log = str((folder / "log").relative_to(campaign))
    found = CountedOutcome()
    trouble = Trouble(why, job.seed, "" if run is None else str(run.relative_to(campaign)), log)
    if run is None or not (run / "history.jsonl").exists():
        trouble.why = why or "it left no history"
        found.judged("unknown", cut=how == "cut")
        if how != "cut":
            found.harness.append(trouble)
    else:
        found.folder = trouble.folder
        try:
            _of_history(run, plan, job, how, trouble, found)
        except (HistoryError, ValueProblem) as error:
            trouble.why = f"its history cannot be judged: {error}"
            found.judged("unknown")
            found.harness.append(trouble)
        if found.valid and not job.bug and not found.complaints:
            thin(run)
    found.bytes = outcomes.size_of(folder)
    outcomes.save(found, folder)


def _of_history(run: Path, plan: CampaignPlan, job: Job, how: str, trouble: Trouble, found: CountedOutcome) -> None:
    from harness.report.page import system_and_version, write_report

    verdict = check(run)
    whole = how == "whole"
    found.judged(verdict.valid if whole or verdict.valid is False else "unknown", cut=how == "cut")
    found.summary = verdict.summary
    found.system = system_and_version(run)
    found.complaints = verdict.complaints
    found.seconds, found.ops = verdict.run["length_s"], verdict.run["ops"]
    if verdict.valid is False:
        hosts = _ensemble(run)
        failure = failure_of(verdict, hosts, job.bug, job.seed, plan.setting(job.setting).system_name)
        failure.folder = found.folder
        found.failed(failure)
    elif whole and verdict.valid == "unknown":
        found.unknowns.append(msgspec.structs.replace(trouble, why=verdict.summary))
    if how == "failed":
        found.harness.append(trouble)
    if not job.bug:
        found.coverage = coverage.read_history(run)
        for stretch in found.coverage.slowest:
            stretch.run = found.folder
    if not (run / "report.html").exists():
        from harness.results.rerun import rerun_command

        verdict_file.write(verdict, run / "results.json")
        write_report(run, verdict, run / "report.html", rerun_command(run))


def _ensemble(run: Path) -> list[str]:
    for op in read(run):
        value = msgspec.convert(op.value, RunOp) if op.f == "run" else None
        return list(value.ensemble) if value is not None else []
    return []


def run_folder(folder: Path) -> Path | None:
    """The run's own folder below its job's: the newest, since a run that was refused may have left one behind."""
    found = sorted(path for path in folder.glob("*/*Z*") if path.is_dir() and not path.is_symlink())
    return found[-1] if found else None


def thin(run: Path) -> None:
    """Makes a passing run small: its history compressed, and without logs, journals and report."""
    history = run / "history.jsonl"
    half = run / ".history.half"
    with history.open("rb") as plain, gzip.open(half, "wb", compresslevel=6) as packed:
        shutil.copyfileobj(plain, packed)
    half.replace(run / "history.jsonl.gz")
    for path in run.iterdir():
        if path.name in THINNED:
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
