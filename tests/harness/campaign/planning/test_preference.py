"""Pairs of a fault and a state of the election: how they are read, preferred, and shown."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec
import pytest

from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.campaign.jobs.coverage import Coverage
from onethrone.harness.campaign.jobs.outcome import JobOutcome, JobProblem
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.outputs import report
from onethrone.harness.campaign.planning import forecast
from onethrone.harness.campaign.planning.plan import Target, from_document
from onethrone.harness.campaign.planning.preference import COMMON, PREFERRED, Growth, PairCounts
from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.plan import generator
from onethrone.harness.plan.schema import system_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import run_value, simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.systems.onethrone_system import EVENT_LINES
from onethrone.nemesis import pairs, storm
from onethrone.nemesis.faults import BACKENDS
from tests.support.campaign_folders import counted_campaign
from tests.support.paths import ROOT

ETCD = {"targets": [{"system": "etcd", "fault_sets": ["crashes"]}]}


def meeting(*met: str) -> JobOutcome:
    """A valid run that met these pairs."""
    covered = Coverage({"kill": {"leader": 1}})
    for kind, state in map(pairs.Pair.parse, met):
        covered.victims.setdefault(kind, {})[state] = 1
    return JobOutcome(valid=1, coverage=covered)


def session(folder: Path) -> CampaignState:
    plan = from_document(ETCD)
    state = CampaignState(folder, plan, lambda _: None)
    state.append("session", pid=1, length_s=9, kinds={}, drawable=forecast.drawable(plan))
    return state


def next_job(state: CampaignState) -> Job:
    return state.next_run("lab:5").job


# ---- what is preferred -----------------------------------------------------------------------------------------------


def test_runs_that_start_side_by_side_prefer_different_pairs_and_the_first_prefers_none(tmp_path: Path) -> None:
    state = session(tmp_path)
    first, *others = (next_job(state).prefer for _ in range(5))
    state.close()
    assert first == ()
    assert len({pair for preferred in others for pair in preferred}) == 4 * PREFERRED


def test_a_resumed_campaign_prefers_what_the_earlier_session_did_not_meet(tmp_path: Path) -> None:
    state = session(tmp_path)
    unseen = {"kill:voter", "pause:booting"}
    state.count(next_job(state), meeting(*state.totals.pairs["etcd"].drawable - unseen))
    state.close()
    resumed = session(tmp_path)
    assert set(next_job(resumed).prefer[:2]) == unseen
    resumed.close()


def test_a_repeat_prefers_the_same_pairs(tmp_path: Path) -> None:
    state = session(tmp_path)
    next_job(state)
    job = next_job(state)
    state.count(job, JobOutcome(unknown=1, unknowns=[JobProblem("starved", job.seed)], lost=True))
    (repeat,) = (pending.job for pending in state.waiting)
    state.close()
    assert (repeat.repeats, repeat.seed, repeat.prefer) == (job.id, job.seed, job.prefer)
    assert job.prefer


def test_the_plan_of_a_run_has_the_pairs_of_its_job(tmp_path: Path) -> None:
    controller = Controller(tmp_path, from_document(ETCD), 0.0, lambda _: None)
    run, _ = controller._run_plan(Job("h1", "hosts", "lab:5", "etcd", 3, "crashes", prefer=("kill:voter",)), tmp_path)
    controller.state.close()
    schedule = run_schedule.draw(run, system_of(run), set(BACKENDS)).schedule
    assert {(fault.kind, fault.when.event) for fault in schedule.faults if fault.when} == {("kill", "vote granted")}


def test_pairs_that_cannot_be_reached_get_a_small_share_of_a_night_and_entries_stay_short() -> None:
    reachable, unreachable = ([f"{kind}:{n}" for n in range(30)] for kind in ("kill", "pause"))
    counts, tries = PairCounts({"all": reachable + unreachable}), Counter[str]()
    for seed in range(1000):
        preferred = counts.rarest("all", seed)
        counts.plan(preferred)
        recorded = counts.worth_recording({*reachable[:20], *preferred} - {*unreachable}, preferred)
        counts.count(recorded)
        tries.update(preferred)
    assert 0 < sum(tries[pair] for pair in unreachable) < 0.1 * tries.total()
    assert min(counts.runs[pair] for pair in reachable) >= COMMON
    assert len(recorded) <= PREFERRED


def test_a_lease_has_its_own_states_and_a_planted_bug_has_no_pairs() -> None:
    lease = str(ROOT / "examples/leases/kazoo.toml")
    targets = [{"name": "lease", "system": lease}, {"name": "planted", "ensemble": {"bug": "half-quorum"}}]
    drawable = forecast.drawable(from_document({"targets": targets}))
    assert list(drawable) == ["lease"]
    assert {pairs.Pair.parse(pair).state for pair in drawable["lease"]["crashes"]} == set(pairs.LEASE_STATES)


@pytest.mark.parametrize("pair", ["flap:candidate", "flap:voter", "stop:new-leader"])
def test_a_fault_that_is_aimed_at_a_state_of_an_election_meets_it(pair: str) -> None:
    kind, state = pairs.Pair.parse(pair)
    run, variety = run_value(0, 5, "", SimulatorSettings()), storm.Variety(events=tuple(EVENT_LINES), prefer=[pair])
    drawn = generator.draw(run, 60, 1.5, capabilities=BACKENDS, kinds=["kill", kind], variety=variety)
    aimed = [fault for two in pairwise(drawn.faults) if two[0].when for fault in two]  # each with the one that deposes
    covered = coverage.of(simulate(0, schedule=drawn.only(aimed[:6]), parameters=SimulationParameters()).ops)
    assert covered.victims[kind][state] == 3


# ---- the morning -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("runs", "last_new", "trend", "recent"),
    [(7, 7, "too-few-runs", 1), (8, 7, "growing", 1), (8, 6, "leveled-off", 0)],
)
def test_coverage_grows_while_the_last_quarter_of_the_runs_meets_a_new_pair(
    runs: int, last_new: int, trend: Any, recent: int
) -> None:
    counts = PairCounts({"all": ["kill:leader", "kill:voter", "kill:booting"]})
    for run in range(1, runs + 1):
        counts.count(["kill:leader", *["kill:voter"] * (run >= last_new)])
    assert counts.growth() == Growth(trend, 2, 3, runs, last_new, recent)


def test_the_morning_says_whether_coverage_grows_and_marks_the_unseen_pairs(tmp_path: Path) -> None:
    runs = [("plain", meeting("kill:leader", "kill:down"))] * 7 + [("plain", meeting("kill:voter"))]
    folder = counted_campaign(tmp_path / "night", (Target(),), *runs)
    state = CampaignState(folder, from_document({}), lambda _: None)
    state.append("session", pid=1, length_s=9, kinds={}, drawable={"plain": {"all": ["kill:leader", "stop:booting"]}})
    state.close()
    report.write(folder)
    sentence = (
        "Coverage is still growing: 2 of 3 pairs of a fault and an election state, "
        "1 of them new in the last 2 of 8 runs."
    )
    fields = {"trend": "growing", "seen": 2, "drawable": 3, "runs": 8, "last_new_run": 8, "new_in_last_quarter": 1}
    (system,) = msgspec.json.decode((folder / "summary.json").read_bytes())["by_system"]
    assert system["coverage"] == fields | {"sentence": sentence}
    first_screen, _, rest = (folder / "report.html").read_text(encoding="utf-8").partition("</header>")
    assert sentence in first_screen
    assert rest.count('<td class="unseen">') == 1
    assert 'd="M0 100H0.00V66.67H87.50V33.33H100"' in rest
