"""Why a simulated run failed: continued under other seeds, and compared with the nearest run that passes."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from onethrone.checker.history import Op
from onethrone.harness import HarnessError
from onethrone.harness.results import explanation_file
from onethrone.harness.simulator import explain
from onethrone.harness.simulator.branching import RunRecipe, continue_from
from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.schedule import Schedule
from tests.support.simulations import KILL_AT_S, RECIPE, killed_leader


def history(run: SimulatedRun) -> bytes:
    return run.history()


# ---- branches --------------------------------------------------------------------------------------------------------


def test_a_run_continued_by_forking_is_the_run_of_its_recipe_byte_for_byte() -> None:
    recipe = RunRecipe(5, 3, killed_leader()).branch(2 * SECOND, 11)
    forked = continue_from(recipe, 5 * SECOND, [1, 2], history)
    assert forked == [history(recipe.branch(5 * SECOND, seed).run()) for seed in (1, 2)]
    assert len({*forked, history(recipe.run())}) == 3


def test_a_branch_changes_nothing_before_its_time() -> None:
    recipe = RunRecipe(5, 3, killed_leader())
    original, branched = recipe.run().ops, recipe.branch(5 * SECOND, 1).run().ops
    before = [op for op in original if op.time < 5 * SECOND]
    assert branched[: len(before)] == before
    assert branched != original


def test_a_run_that_is_over_is_not_continued() -> None:
    assert continue_from(RECIPE, 1000 * SECOND, [1], history) == []


def test_a_continued_run_that_fails_says_why() -> None:
    def fails(run: SimulatedRun) -> None:
        raise ValueError("no summary of this one")

    with pytest.raises(HarnessError, match="no summary of this one"):
        continue_from(RECIPE, 5 * SECOND, [1], fails)


# ---- when it became inevitable ---------------------------------------------------------------------------------------


def test_the_turning_point_is_the_step_after_which_the_others_fail_too(monkeypatch: pytest.MonkeyPatch) -> None:
    run = RECIPE.run()
    violation = run.verdict.violations[0]
    last = max(op.time for op in run.ops if op.f == "stopped" and op.time <= violation.time)
    monkeypatch.setattr(explain, "count_failures", lambda recipe, at, promise: 10 if at > last else 2)
    with ThreadPoolExecutor(1) as pool:
        result = explain.find_turning_point(RECIPE, run.ops, violation, pool)
    assert result is not None
    assert (result.before, result.after) == (2, 10)
    assert result.at == last
    assert run.ops[result.op].f == "stopped"
    assert result.points[-1] == (violation.time, 10) or result.points[-1][1] == 10


def test_once_the_server_was_killed_its_epoch_is_forgotten_with_every_seed() -> None:
    promise = RECIPE.run().verdict.violations[0].promise
    assert explain.count_failures(RECIPE, round((KILL_AT_S + 1.5) * SECOND), promise) == explain.SEEDS


@pytest.mark.parametrize(
    ("failing", "first", "last"),
    [
        ((2, 10, 10, 10), "inevitable from 2.000 s on: n3 starts", "and 10 after it"),
        ((2, 8, 10, 10), "more likely from 2.000 s on: n3 starts", "inevitable by 3.000 s"),
        ((2, 10, 9, 10), "more likely from 2.000 s on: n3 starts", "inevitable by 4.000 s"),
    ],
)
def test_a_failure_is_called_inevitable_only_where_no_later_continuation_escaped(
    failing: tuple[int, ...], first: str, last: str
) -> None:
    points = tuple((second * SECOND, count) for second, count in enumerate(failing, 1))
    turned = explanation_file.TurningPoint("votes", 10, points, failing[0], failing[1], 2 * SECOND, 7, "n3 starts")
    lines = explanation_file.Explanation(turned, None).describe()
    assert lines[0] == first
    assert last in lines[-1]


@pytest.mark.slow
def test_the_report_shows_the_turning_point_and_links_to_the_run_that_passes(tmp_path: Path) -> None:
    result = explain.explain(RECIPE, RECIPE.run(save_to=tmp_path), tmp_path, 1)
    page = (tmp_path / "report.html").read_text()
    assert result.difference is not None
    assert 'id="turning-point"' in page
    assert "The first difference from the run without f1 (kill), which passes" in page
    assert 'href="passing/report.html' in page
    assert (tmp_path / "passing" / "report.html").exists()


# ---- the first difference --------------------------------------------------------------------------------------------


def test_the_nearest_passing_run_is_that_without_the_fault_that_matters() -> None:
    harmless = Fault(id="f0", kind="pause", at_s=2.0, for_s=0.2, targets="follower")
    recipe = RECIPE._replace(schedule=killed_leader(harmless))
    run = recipe.run()
    result = explain.find_passing_run(recipe, run.ops, run.verdict.violations[0])
    assert result is not None
    nearest, difference = result
    assert nearest.schedule is not None
    assert [fault.id for fault in nearest.schedule.faults] == ["f0"]
    assert difference.passing == "without f1 (kill)"
    assert difference.op is not None
    assert run.ops[difference.op].f == "stopped"
    assert difference.here.startswith(f"{difference.server} stops, at 4.")
    assert difference.other_op is None  # not the stop at the teardown


def test_a_fault_of_many_parts_is_left_out_as_a_whole() -> None:
    rolling = Fault(id="f1", kind="rolling-restart", at_s=1.0, for_s=4.5, targets="oldest")
    recipe = RECIPE._replace(
        schedule=Schedule(
            seed=7,
            servers=3,
            duration_s=26.0,
            warm_up_s=1.0,
            majority_at_s=6.0,
            full_recovery_at_s=16.0,
            faults=(rolling,),
        )
    )
    run = recipe.run()
    last = run.verdict.violations[-1]
    assert any(op.process == "nemesis" and op.value["fault"] == "f1_2" and op.time < last.time for op in run.ops)
    result = explain.find_passing_run(recipe, run.ops, last)
    assert result is not None
    assert result[1].passing == "without f1 (rolling-restart)"


def reports(*expected: tuple[int, str, str]) -> list[Op]:
    state = {"phase": "discovery", "round": 1, "vote": {"leader": 2}, "leader": 2, "epoch": None}
    return [
        Op(index, time, host, "info", "state", state | {"role": role, "reason": f"at {time}"})
        for index, (time, host, role) in enumerate(expected)
    ]


def test_another_time_order_or_reason_is_no_difference() -> None:
    here = reports((1, "n1", "LOOKING"), (2, "n2", "LOOKING"), (9, "n1", "LEADING"))
    there = reports((3, "n2", "LOOKING"), (4, "n1", "LOOKING"), (5, "n1", "LEADING"))
    assert explain.first_difference(here, there, "") is None


def test_the_difference_that_came_first_is_reported_and_may_be_silence() -> None:
    here = reports((1, "n1", "LOOKING"), (2, "n2", "LOOKING"), (9, "n1", "LEADING"))
    there = reports((1, "n1", "LOOKING"), (2, "n2", "LOOKING"), (5, "n2", "LEADING"))
    result = explain.first_difference(here, there, "without f3")
    assert result is not None
    assert (result.server, result.at, result.op, result.other_op) == ("n2", 5, None, 2)
    assert result.here == "it reports nothing more"


# ---- the file --------------------------------------------------------------------------------------------------------


def test_a_damaged_explanation_is_as_good_as_none(tmp_path: Path) -> None:
    assert explanation_file.read(tmp_path) is None
    (tmp_path / explanation_file.FILE_NAME).write_text(json.dumps({"turning_point": 3}))
    assert explanation_file.read(tmp_path) is None


def test_a_run_of_too_many_steps_is_not_repeated_and_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = replace(RECIPE.run(), steps=explain.STEPS_MAX + 1)
    assert explain.explain_if_possible(RECIPE, run, tmp_path, 1) is None
    assert "too large to explain (100,001 steps" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
