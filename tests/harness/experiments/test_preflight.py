"""`onethrone preflight` without hosts: what it plans, and what it answers."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from onethrone.checker.verdict import Verdict, check
from onethrone.harness import UsageError
from onethrone.harness.cli.commands import main
from onethrone.harness.experiments.failover.rounds import Outcome, Round
from onethrone.harness.experiments.preflight import COLD_START, SERVER_STEPS, FaultCost, answer, cost_of, prepare, table
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.nemesis import schedule as schedules
from tests.support.paths import HISTORIES, SCHEDULES

PLAN = Plan(name="p", hosts=HostsPlan(simulated=3))


def costs(outcome: Outcome = "led") -> list[FaultCost]:
    """One of each fault; that of the kill ended so."""
    return [
        cost_of(Round("led" if name != "kill" else outcome, "", 1.0, 900.0, 1000.0, fault=name))
        for name in SERVER_STEPS
    ]


def verdict(history: str) -> Verdict:
    return check(HISTORIES / f"{history}.jsonl")


def test_six_faults_come_one_after_the_other_and_leave_time_to_settle(tmp_path: Path) -> None:
    schedule = prepare(PLAN, cold_start=True).schedule
    schedule.save(tmp_path / "schedule.json")
    assert schedules.load(tmp_path / "schedule.json") == schedule, "it is one that `run` accepts"
    assert [fault.id for fault in schedule.faults] == list(SERVER_STEPS)
    assert all(
        schedule.end_s(fault) < later.at_s for fault, later in zip(schedule.faults, schedule.faults[1:], strict=False)
    )
    assert schedule.duration_s < 300


def test_a_cluster_is_never_started_cold_unless_that_is_allowed() -> None:
    prepared = prepare(PLAN, cold_start=False)
    assert COLD_START not in [fault.id for fault in prepared.schedule.faults]
    result = answer(prepared, verdict("good-run"), costs()[:-1])
    assert result.valid is True
    assert "not asked for: --cold-start" in table(result)


def test_a_correct_cluster_passes_and_one_with_a_planted_bug_does_not() -> None:
    """In the simulator, which carries out the same schedule."""
    prepared = prepare(PLAN, cold_start=True)
    settings = SimulatorSettings(duration_s=prepared.schedule.duration_s)
    good, bad = (
        answer(
            prepared, simulate(1, servers=3, schedule=prepared.schedule, bug=bug, settings=settings).verdict, costs()
        )
        for bug in ("", "forgets-epoch")
    )
    assert (good.valid, good.summary) == (True, "Yes: every promise held")
    assert bad.valid is False
    assert bad.summary.startswith("No: ")
    assert "epochs" in bad.summary
    assert [promise.held for promise in bad.promises if promise.promise == "epochs"] == ["no"]


@pytest.mark.parametrize(
    ("bug", "promise"), [("never-steps-down", "stepping-down"), ("leader-silence-ignored", "convergence")]
)
def test_the_leader_is_cut_off_for_long_enough_to_break_each_bound(bug: str, promise: str) -> None:
    prepared = prepare(PLAN.replace(nemesis=NemesisPlan(kinds=("partition",))), cold_start=False)
    assert promise in simulate(1, servers=3, schedule=prepared.schedule, bug=bug).broken


@pytest.mark.parametrize("outcome", ["no leader", "not verified", "starved", "unknown"])
def test_a_fault_that_showed_nothing_makes_the_answer_unknown(outcome: Outcome) -> None:
    result = answer(prepare(PLAN, cold_start=True), verdict("good-run"), costs(outcome))
    assert result.valid == "unknown"
    assert result.summary.startswith("Unknown: kill the leader: ")


@pytest.mark.parametrize(("outcome", "valid"), [("no leader", True), ("not verified", "unknown")])
def test_without_a_standing_leader_a_fault_only_has_to_happen(outcome: Outcome, valid: object) -> None:
    prepared = prepare(PLAN.replace(system="redis-sentinel"), cold_start=True)
    assert prepared.plan.nemesis.settle_s is None
    assert answer(prepared, verdict("good-run"), costs(outcome)).valid == valid


def test_the_time_that_all_servers_take_to_start_is_held_against_nobody() -> None:
    started = Round("no leader", "", 1.0, 13_000.0, 13_000.0, fault=COLD_START)
    result = answer(prepare(PLAN, cold_start=True), verdict("good-run"), [*costs()[:-1], cost_of(started)])
    assert (result.valid, result.faults[-1].without_leader_ms) == (True, 13_000)
    never = msgspec.structs.replace(started, without_leader_ms=None)
    assert (
        answer(prepare(PLAN, cold_start=True), verdict("good-run"), [*costs()[:-1], cost_of(never)]).valid == "unknown"
    )


def test_a_promise_that_no_fault_tested_is_not_said_to_have_held() -> None:
    good = verdict("good-run")
    results = [msgspec.structs.replace(one, tested=one.name != "stepping-down") for one in good.results]
    result = answer(prepare(PLAN, cold_start=True), msgspec.structs.replace(good, results=results), costs())
    assert [promise.held for promise in result.promises if promise.promise == "stepping-down"] == ["not tested"]
    assert (result.valid, result.summary) == (True, "Every promise that was tested held; not tested: stepping-down")


def test_a_fault_that_never_came_makes_the_answer_unknown() -> None:
    result = answer(prepare(PLAN, cold_start=True), verdict("good-run"), costs()[1:])
    assert (result.valid, result.summary) == ("unknown", "Unknown: kill the leader: the run ended before it")
    assert msgspec.json.decode(msgspec.json.encode(result))["faults"][0]["outcome"] == "unknown"


def test_the_kinds_of_a_plan_hold_even_if_it_has_a_schedule(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    plan = tmp_path / "plan.toml"
    plan.write_text(f"[nemesis]\nschedule = '{SCHEDULES / 'hold.json'}'\nkinds = ['hold']\n")
    with pytest.raises(SystemExit):
        main(["preflight", "--plan", str(plan), "--hosts", "lab:3", "--results", "/dev/null/results"])
    assert "not among the plan's kinds" in capsys.readouterr().err


def test_what_the_plan_forbids_is_left_out_with_the_reason() -> None:
    nemesis = NemesisPlan(max_down=1, kinds=("kill", "pause", "cold-start"))
    prepared = prepare(PLAN.replace(nemesis=nemesis), cold_start=True)
    assert [fault.id for fault in prepared.schedule.faults] == ["kill", "pause"]
    assert prepared.left_out["leader"] == "not among the plan's kinds"
    assert "at most 1 server may be" in prepared.left_out[COLD_START]
    with pytest.raises(UsageError, match="none of the faults is possible here"):
        prepare(PLAN.replace(nemesis=NemesisPlan(never=("n1", "n2", "n3"))), cold_start=False)
