"""Folders of campaigns that were never run: a journal, and what runs would have left."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.harness.campaign.coverage import Coverage
from onethrone.harness.campaign.journal import SIMULATOR, CampaignJournal, Job
from onethrone.harness.campaign.outcome import Failure, JobOutcome, Signature, save
from onethrone.harness.campaign.plan import PLAN, CampaignPlan, HostsSection, SimulatorSection, Target
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.campaign.totals import TIME_UP

PLAN_OF_ONE = CampaignPlan(hosts=HostsSection(ensembles=("lab:3",)), simulator=SimulatorSection(processes=0))


def make_failure(code: str, message: str, bug: str = "", seed: int = 7) -> Failure:
    """A failure of a run on n1, n2 and n3."""
    return Failure(Signature(str(catalog.promise_of(code)), code, "onethrone", bug), message, seed, 1.5)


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
        if isinstance(run, Failure) and run.signature.bug:
            job.target, job.bug = "planted", run.signature.bug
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


def failing(*codes: str, system: str = "onethrone", seed: int = 7) -> JobOutcome:
    """A run whose first violation has the first code.  Its damage is the titles of the codes, worst first."""
    worst_first = [code for code in catalog.violation_types() if code in codes]
    damage = [f"{catalog.title_of(code).capitalize()}." for code in worst_first]
    outcome = JobOutcome(invalid=1)
    signature = Signature(str(catalog.promise_of(codes[0])), codes[0], system)
    outcome.failed(Failure(signature, "it broke", seed, 1.5, damage=damage, codes=worst_first))
    return outcome


def counted_campaign(folder: Path, targets: tuple[Target, ...], *runs: tuple[str, JobOutcome]) -> Path:
    """A campaign whose runs on hosts, each of the named target, were counted as a controller counts them."""
    plan = msgspec.structs.replace(PLAN_OF_ONE, targets=targets)
    folder.mkdir(parents=True)
    (folder / PLAN).write_text(plan.to_toml(), encoding="utf-8")
    state = CampaignState(folder, plan, lambda _: None)
    state.append("session", pid=1, length_s=9)
    for number, (target, outcome) in enumerate(runs, 1):
        job = Job(f"h{number:05}", "hosts", "lab:3", target, 3, "all", number, system=plan.target(target).system)
        (folder / "runs" / job.id).mkdir(parents=True)
        save(outcome, folder / "runs" / job.id)
        state.append("plan", job=msgspec.to_builtins(job))
        state.count(job, outcome)
    state.append("over", why=TIME_UP)
    state.close()
    return folder
