"""Folders of campaigns that were never run: a journal, and what runs would have left."""

from __future__ import annotations

import contextlib
import json
import shutil
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.checker.conclusions.summary import LongestTimes
from onethrone.checker.text.vocabulary import RAFT, ZAB
from onethrone.harness.campaign.analysis.failure_groups import FollowUp
from onethrone.harness.campaign.analysis.totals import TIME_UP
from onethrone.harness.campaign.jobs import host_run
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.jobs.outcome import Failure, JobOutcome, Signature
from onethrone.harness.campaign.journal import SPEC, CampaignJournal, Job, JobSpec
from onethrone.harness.campaign.planning import forecast
from onethrone.harness.campaign.planning.plan import PLAN, CampaignPlan, HostsSection, Target
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.results.shrink_file import ShrunkCase
from onethrone.nemesis.faults import default_fault_types
from tests.support.paths import RECORDED

PLAN_OF_ONE = CampaignPlan(hosts=HostsSection(ensembles=("lab:3",)))


def make_failure(code: str, message: str, bug: str = "", seed: int = 7) -> Failure:
    """A failure of a run on n1, n2 and n3."""
    return Failure(Signature(str(catalog.guarantee_of(code)), code, "onethrone", bug), message, seed, 1.5)


def fake_campaign(folder: Path, *runs: Failure | Coverage | None, plan: CampaignPlan = PLAN_OF_ONE) -> Path:
    """A campaign with these runs: a failure, a passed run with this coverage, or (None) a plain passed run."""
    folder.mkdir(parents=True)
    (folder / PLAN).write_text(plan.to_toml(), encoding="utf-8")
    journal = CampaignJournal(folder)
    journal.write("session", pid=1, length_s=9, fault_types={})
    write_run(journal, make_job(1, canary=True, bug="half-quorum"), JobOutcome("failed"))
    for number, run in enumerate(runs, 2):
        job = make_job(number)
        if isinstance(run, Failure) and run.signature.bug:
            job.target, job.bug = "planted", run.signature.bug
        (folder / "runs" / job.id).mkdir(parents=True)
        if isinstance(run, Failure):
            write_run(journal, job, JobOutcome("failed", failure=run))
        else:
            write_run(journal, job, JobOutcome("passed", coverage=run or Coverage()))
    journal.write("over", why=TIME_UP)
    journal.close()
    return folder


def write_run(journal: CampaignJournal, job: Job, outcome: JobOutcome) -> None:
    journal.write("plan", job=msgspec.to_builtins(job))
    journal.write("count", id=job.id, outcome=msgspec.to_builtins(outcome))


def make_job(number: int, **fields: Any) -> Job:
    return Job(f"h{number:05}", "hosts", "lab:3", "plain", 3, "all", number, system="onethrone", **fields)


def failing(*codes: str, system: str = "onethrone", seed: int = 7) -> JobOutcome:
    """A run whose first violation has the first code.  Its impact is the titles of the codes, worst first."""
    worst_first = [code for code in catalog.violation_types() if code in codes]
    impact = [f"{catalog.title_of(code).capitalize()}." for code in worst_first]
    signature = Signature(str(catalog.guarantee_of(codes[0])), codes[0], system)
    words = ZAB if system == "onethrone" else RAFT
    failure = Failure(signature, "it broke", seed, 1.5, impact=impact, codes=worst_first, words=words)
    return JobOutcome("failed", failure=failure)


def saved_in(folder: str, outcome: JobOutcome) -> None:
    """Makes a failed run's failure point to this folder."""
    assert outcome.failure is not None
    outcome.failure.folder = folder


def counted_campaign(folder: Path, targets: tuple[Target, ...], *runs: tuple[str, JobOutcome], **session: Any) -> Path:
    """A campaign whose runs on hosts, each of the named target, were counted as a controller counts them."""
    plan = msgspec.structs.replace(PLAN_OF_ONE, targets=targets)
    folder.mkdir(parents=True)
    (folder / PLAN).write_text(plan.to_toml(), encoding="utf-8")
    state = CampaignState(folder, plan, lambda _: None)
    state.append("session", pid=1, length_s=9, **({"fault_types": {}} | session))
    for number, (target, outcome) in enumerate(runs, 1):
        job = Job(f"h{number:05}", "hosts", "lab:3", target, 3, "all", number, system=plan.target(target).system)
        (folder / "runs" / job.id).mkdir(parents=True)
        state.append("plan", job=msgspec.to_builtins(job))
        state.count(job, outcome)
    state.append("over", why=TIME_UP)
    state.close()
    return folder


WITH_FAST_VARIANTS = tuple(
    Target(name=name + ending, system=name, speedup=speedup, fast_variant_of=name if speedup else None)
    for name in ("pysyncobj", "etcd")
    for ending, speedup in (("-fast", 5.0), ("", None))
)
FORGETS = ("epoch-decreased", "vote-forgotten")
LOSES = (*FORGETS, "double-vote", "epoch-reused", "two-leaders", "lost-write")


def run_of_target(target: str, *codes: str) -> tuple[str, JobOutcome]:
    """A run of one of `WITH_FAST_VARIANTS` with 12 elections, 9 failovers, and most fault types."""
    system = target.removesuffix("-fast")
    outcome = failing(*codes, system=system) if codes else JobOutcome("passed")
    outcome.system = {"pysyncobj": "pysyncobj 0.3.14", "etcd": "etcd 3.4.23"}[system]
    effective = [fault_type for fault_type in default_fault_types() if fault_type not in ("disk-slow", "cpu-throttle")]
    outcome.coverage = Coverage({fault_type: {"leader": 1} for fault_type in effective}, {"disk-slow": 1}, epochs=12)
    outcome.coverage.failovers = 9
    outcome.checked = ["unique-leader", "durability", "convergence", "availability", "no-crash"]
    outcome.untried = ["epochs", "stepping-down"]
    outcome.longest = LongestTimes(3.2, 1.0, 3.4, 1.1)
    return target, outcome


def campaign_with_fast_variants(folder: Path, smallest_violates: str = "epochs") -> Path:
    """pysyncobj 0.3.14 fails in 1 of 2 runs and 3 of 4 fast ones, with two smallest cases.  etcd holds."""
    runs = [run_of_target("pysyncobj-fast", *codes) for codes in (FORGETS, LOSES, (), FORGETS)]
    runs += [run_of_target("pysyncobj", *FORGETS), *map(run_of_target, ("pysyncobj", "etcd", "etcd-fast"))]
    saved_in("runs/h00001", runs[0][1])
    plan = msgspec.structs.replace(PLAN_OF_ONE, targets=WITH_FAST_VARIANTS)
    untestable = msgspec.to_builtins(forecast.untestable(plan))
    counted_campaign(folder, WITH_FAST_VARIANTS, *runs, untestable=untestable, fault_types=forecast.fault_types(plan))
    kill = "kill (leader) for 0.5 s"
    cases = [_case(folder, "durability", 4 * [kill], 1), _case(folder, smallest_violates, [kill], 3)]
    with contextlib.closing(CampaignJournal(folder)) as journal:
        result = FollowUp(ok=True, message="Shrunk.", status="shrunk", complete=True, cases=cases)
        journal.write("count", id="g1-shrink", result=msgspec.to_builtins(result))
    return folder


def _case(campaign: Path, guarantee: str, faults: list[str], failures: int) -> ShrunkCase:
    folder = f"failures/g1/small/cases/{guarantee}"
    case = ShrunkCase(
        guarantee, "", [], faults, 3, 3, failures, folder, f"{folder}/run", f"{folder}/test_{guarantee}.py", ["kill"]
    )
    (campaign / case.run).mkdir(parents=True)
    shutil.copy(RECORDED / "forgets-term.jsonl.gz", campaign / case.run / "history.jsonl.gz")
    (campaign / case.run / "schedule.json").touch()
    (campaign / case.test).touch()
    return case


def finish_run(
    state: CampaignState,
    job: Job,
    text: str = "",
    how: str = "complete",
    *,
    is_shortened: bool = False,
    spec: JobSpec | None = None,
    **printed: Any,
) -> JobOutcome:
    """Checks and counts a run that left this history, and printed this."""
    folder = state.folder / "runs" / job.id
    run = folder / job.id / "20261201T210000Z"
    run.mkdir(parents=True)
    (folder / SPEC).write_bytes(msgspec.json.encode(spec or JobSpec(job, is_shortened)))
    (folder / "out").write_text(json.dumps(printed))
    if text:
        (run / "history.jsonl").write_text(text)
        (run / "report.html").touch()
    host_run.check_run(state.folder, folder, how, "" if how == "complete" else "it ended early")
    loaded = outcomes.load(folder)
    assert loaded is not None
    state.count(job, loaded)
    return loaded


def first_run(state: CampaignState) -> Job:
    return state.next_run("lab:3").job
