"""Simulated faults and phases end on conditions, and a run can be repeated by those or by the times that they took."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from onethrone.harness.reproduce.shrink import shrink
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis.faults import FaultSpec
from onethrone.nemesis.schedule import Schedule, load
from onethrone.nemesis.schedule_cursor import timed
from tests.support import simulations

PARTITION = FaultSpec("split", "partition", 1.0, 0.1, "leader", "isolate", after="converged", until="converged")
KILL = FaultSpec("kill", "kill", 1.2, 0.1, "leader", after="converged", until="converged")
SCHEDULE = Schedule(
    seed=1,
    servers=3,
    duration_s=2.0,
    warm_up_s=0.5,
    majority_at_s=1.4,
    full_recovery_at_s=1.7,
    faults=(PARTITION, KILL),
    until="converged",
)
RECIPE = RunRecipe(1, 3, SCHEDULE, parameters=SimulationParameters())


def held(run: SimulatedRun) -> dict[str, str]:
    """How the wait of each held fault ended."""
    return {op.value["fault"]: op.value["held"] for op in run.ops if op.process == "nemesis" and "held" in op.value}


def without_outcomes(history: bytes) -> bytes:
    return history.replace(b',"held":"converged"', b"").replace(b',"held":"bound"', b"")


def test_a_fault_is_held_until_the_cluster_has_answered_and_not_much_longer() -> None:
    run = RECIPE.run()
    assert run.valid is True
    assert held(run) == {"split": "converged", "kill": "converged"}
    assert {result.name: result.status for result in run.verdict.results}["stepping-down"] == "passed"
    waited_s = run.schedule.waited_s
    assert waited_s["kill.stop"] < 1 < waited_s["split.stop"] < 3  # a closed connection is noticed sooner than silence
    assert run.seconds == pytest.approx(run.schedule.expected_s, abs=1)


@pytest.mark.parametrize(
    ("bug", "guarantee"), [("never-steps-down", "stepping-down"), ("leader-silence-ignored", "convergence")]
)
def test_a_fault_that_is_not_answered_is_held_until_the_deadline_has_passed(bug: str, guarantee: str) -> None:
    run = RECIPE._replace(bug=bug).run()
    assert held(run)["split"] == "bound"
    assert guarantee in run.violated


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "schedule", "bug"), [(9, None, ""), (11, SCHEDULE, "leader-silence-ignored")], ids=["generated", "written"]
)
def test_conditions_and_recorded_times_both_repeat_a_run(seed: int, schedule: Schedule | None, bug: str) -> None:
    run = simulate(seed, servers=3, schedule=schedule, bug=bug)
    by_conditions = simulate(seed, servers=3, schedule=run.schedule, bug=bug)
    assert (by_conditions.history(), by_conditions.schedule) == (run.history(), run.schedule)
    by_times = simulate(seed, servers=3, schedule=timed(run.schedule), bug=bug)
    assert by_times.history() == without_outcomes(run.history())


def test_the_command_repeats_a_saved_run_by_its_times_also_with_another_seed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first = RECIPE.run(save_to=tmp_path)
    arguments = ("--seed", 2, "--json", "--results", tmp_path / "results", "--schedule")
    assert simulations.simulate(*arguments, tmp_path, "--repeat", "times") == 0
    output = json.loads(capsys.readouterr().out)
    assert load(Path(output["run"], "schedule.json")).faults == timed(first.schedule).faults != SCHEDULE.faults
    assert output["repeat"].endswith(" --repeat times")
    SCHEDULE.save(tmp_path / "schedule.json")
    assert simulations.simulate(*arguments, tmp_path, "--repeat", "times") == 254
    assert "no recorded wait times" in capsys.readouterr().err


def test_background_noise_lasts_as_long_as_the_fault_phase_with_its_waits() -> None:
    noisy = RECIPE._replace(parameters=SimulationParameters(resets=1.5, half_open=1.0)).run()
    fixed = msgspec.structs.replace(timed(noisy.schedule), until="")
    again = simulate(1, schedule=fixed, parameters=noisy.parameters)
    assert [op.time for op in noisy.ops if op.f == "state"] == [op.time for op in again.ops if op.f == "state"]


@pytest.mark.slow
def test_background_noise_does_not_blame_a_correct_server() -> None:
    schedule = msgspec.structs.replace(SCHEDULE, faults=(KILL,))
    # Generated runs have at most 1.5 resets per second. At 20, no leader lasts, and the run rightly fails.
    parameters = SimulationParameters(resets=10.0, half_open=1.0)
    assert simulate(1, schedule=schedule, parameters=parameters).verdict.valid is True


@pytest.mark.slow
@pytest.mark.parametrize("bug", ["forgets-epoch", "never-steps-down"])
def test_the_smallest_case_has_fixed_times(bug: str, tmp_path: Path) -> None:
    RECIPE._replace(bug=bug).run(save_to=tmp_path)
    assert load(tmp_path / "schedule.json").waited_s
    smallest = load(shrink(tmp_path, tmp_path / "small", runs_max=20, log=lambda text: None).folder / "schedule.json")
    assert not smallest.conditional
    assert len(smallest.faults) == 1
