"""Folders of campaigns that were never run: a journal, and what runs would have left."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.catalog import CODES
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import SIMULATOR, CampaignJournal, Job
from onethrone.harness.campaign.outcome import Failure, JobOutcome, Signature, save
from onethrone.harness.campaign.plan import PLAN, CampaignPlan, HostsSection, SimulatorSection
from onethrone.harness.campaign.totals import TIME_UP

PLAN_OF_ONE = CampaignPlan(hosts=HostsSection(ensembles=("lab:3",)), simulator=SimulatorSection(processes=0))


def make_failure(code: str, message: str, bug: str = "", seed: int = 7) -> Failure:
    """A failure of a run on n1, n2 and n3."""
    return Failure(Signature(CODES[code].promise, code, "onethrone", bug), message, seed, 1.5)


def fake_campaign(folder: Path, *runs: Failure | Coverage | None, plan: CampaignPlan = PLAN_OF_ONE) -> Path:
    """A campaign with these runs: a failure, a valid run with this coverage, or (None) a plain valid run."""
    folder.mkdir(parents=True)
    (folder / PLAN).write_text(plan.to_toml(), encoding="utf-8")
    journal = CampaignJournal(folder)
    journal.write("session", pid=1, length_s=9)
    _count(journal, _job(1, canary=True, bug="half-quorum"), invalid=1)
    groups: set[str] = set()
    for number, run in enumerate(runs, 2):
        job = _job(number)
        coverage = run if isinstance(run, Coverage) else Coverage()
        (folder / "runs" / job.id).mkdir(parents=True)
        save(JobOutcome(valid=1, coverage=coverage), folder / "runs" / job.id)
        if isinstance(run, Failure):
            key = run.signature.key
            _count(journal, job, invalid=1, new=[] if key in groups else [msgspec.to_builtins(run)], groups={key: 1})
            groups.add(key)
        else:
            _count(journal, job, valid=1)
    journal.write("over", why=TIME_UP)
    journal.close()
    return folder


def _job(number: int, **fields: Any) -> Job:
    return Job(f"h{number:05}", "hosts", "lab:3", "plain", 3, "all", number, system="onethrone", **fields)


def _count(journal: CampaignJournal, job: Job, **runs: Any) -> None:
    journal.write("plan", job=msgspec.to_builtins(job))
    journal.write("count", id=job.id, runs=runs)


def make_job(number: int, kind: str = "hosts", **fields: Any) -> Job:
    worker = "lab:3" if kind == "hosts" else SIMULATOR
    return Job(f"{kind[0]}{number:05}", kind, worker, "plain", 3, "all", number, system="onethrone", **fields)
