"""Guided search: it goes back to the very instant, finds a rare bug, and accuses no correct server."""

from __future__ import annotations

import dataclasses
import json
import math
import random
import shlex
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from onethrone.checker.history import Op
from onethrone.harness.simulator import coverage_points, sweep
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.bug_search import with_bug
from onethrone.harness.simulator.guided import mutation, search
from onethrone.harness.simulator.guided.corpus import BRANCH_POINTS_MAX, Corpus
from onethrone.harness.simulator.guided.mutation import BranchPoint, RunTimes
from onethrone.harness.simulator.guided.trace import Instant, Trace
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.sweep import Batch, Sweep, SweepSpec, SweepTally, run_batch
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.faults import KINDS
from tests.support.simulations import simulate

THREE = RunRecipe(0, servers=3)


@pytest.fixture
def short_runs_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "DRAWN_FIRST", 0)
    monkeypatch.setattr(search, "DRAWN_EVERY", search.RUNS)


def branch_points(count: int) -> Iterator[tuple[BranchPoint, SimulatedRun, random.Random]]:
    """Of fresh runs, and of runs that left those."""
    rng = random.Random(1)
    recipe = mutation.fresh_recipe(THREE, rng)
    for number in range(count):
        trace = Trace()
        run = recipe.run(watch=trace.watch)
        discovered = [point for _, point in mutation.branch_points(recipe, run.ops, trace)]
        if discovered:
            yield rng.choice(discovered), run, rng
        recipe = (
            mutation.mutate(rng.choice(discovered), True, rng)
            if discovered and number % 4
            else mutation.fresh_recipe(THREE, rng)
        )


def reports_before(run: SimulatedRun, time: int) -> list[tuple[object, ...]]:
    def of_a_server_or_client(op: Op) -> bool:
        return op.time < time and op.process not in ("nemesis", "controller")

    return [(op.time, op.process, op.type, op.f, op.value) for op in run.ops if of_a_server_or_client(op)]


# ---- going back ------------------------------------------------------------------------------------------------------


def test_watching_changes_nothing_of_a_run() -> None:
    trace = Trace()
    assert THREE.run(watch=trace.watch).history() == THREE.run().history()
    assert len(trace.reached) > 20


def test_a_run_that_leaves_another_is_the_same_up_to_the_instant_and_then_differs() -> None:
    differ = 0
    for point, earlier, rng in branch_points(40):
        later, at = mutation.mutate(point, rng.random() < 0.5, rng).run(), point.instant.at
        a_ms_before = at - 1_000_000  # an event that comes twice within it may start a fault early
        assert reports_before(later, a_ms_before) == reports_before(earlier, a_ms_before)
        differ += reports_before(later, at + 2 * 10**9) != reports_before(earlier, at + 2 * 10**9)
    assert differ >= 25


@pytest.mark.slow
def test_a_fault_that_is_aimed_at_an_instant_begins_right_after_its_feature_was_reached() -> None:
    rng, outcomes = random.Random(2), []
    for _ in range(8):
        recipe, trace = mutation.fresh_recipe(THREE, rng), Trace()
        for feature, point in list(mutation.branch_points(recipe, recipe.run(watch=trace.watch).ops, trace))[::3]:
            repeated, at = Trace(), point.instant.at
            ops = mutation.mutate(point, False, rng).run(watch=repeated.watch).ops
            hit = any(op.process == "nemesis" and op.type == "invoke" and op.time - at in (0, 1) for op in ops)
            outcomes.append((repeated.reached.get(feature) == point.instant, hit))
    assert len(outcomes) >= 30
    assert sum(reached for reached, _ in outcomes) >= 0.96 * len(outcomes)
    assert sum(hit for _, hit in outcomes) >= 0.5 * len(outcomes)


def test_what_the_first_election_reached_is_still_news_in_the_storm() -> None:
    trace = Trace()
    run = THREE.run(watch=trace.watch)
    zero = next(op.time for op in run.ops if op.f == "phase")
    assert min(instant.at for instant in trace.reached.values()) > zero


def test_the_corpus_goes_back_to_what_is_rare_and_keeps_the_branch_points_with_the_fewest_faults() -> None:
    def by(faults: int, at: int) -> BranchPoint:
        return BranchPoint(RunTimes(THREE, 0, {}, {}), Instant(at, None), faults)

    corpus = Corpus(random.Random(1), rarity=1.0)
    for number in range(1000):
        corpus.add([(("common", "a"), by(1 if number < BRANCH_POINTS_MAX else 5, at=1))])
    corpus.add([(("rare", "a"), by(7, at=2))])
    chosen = [corpus.choose() for _ in range(2000)]
    assert Counter(point.instant.at for point in chosen[:20])[2] >= 18
    assert {point.faults for point in chosen if point.instant.at == 1} == {1}


def test_the_same_state_is_a_new_feature_when_it_is_reached_from_another() -> None:
    trace = Trace()
    THREE.run(watch=trace.watch)
    edges = [feature for feature in trace.reached if len(feature) == 3]
    assert len({feature[:2] for feature in edges}) < len(edges)
    assert all(feature[:2] != feature[2] for feature in edges)


def test_to_aim_at_a_coverage_point_the_corpus_goes_back_to_the_nearest_one_that_was_reached() -> None:
    nearest, further, *_ = coverage_points.neighbors("follower-ahead")
    corpus = Corpus(random.Random(1), rarity=1.0)

    def reach(coverage_point: str, at: int) -> set[int]:
        corpus.add([((coverage_point,), BranchPoint(RunTimes(THREE, 0, {}, {}), Instant(at, None), 1))])
        return {corpus.aim(["follower-ahead"]).instant.at for _ in range(50)}

    assert (reach("half-open", 1), reach("round-jump", 2)) == ({1}, {1, 2}), "these are in other files"
    assert (reach(further, 3), reach(nearest, 4)) == ({3}, {4})


# ---- the search ------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.usefixtures("short_runs_alone")
@pytest.mark.parametrize(
    "base",
    [THREE, RunRecipe(1, 5), RunRecipe(2, 5, settings=SimulatorSettings(observers=2, swarm=False))],
    ids=["three", "five", "observers"],
)
def test_every_run_of_the_correct_server_is_valid_and_has_a_schedule_that_a_file_can_hold(base: RunRecipe) -> None:
    for recipe, run in islice(search.runs(base), 1, 80):
        assert (run.valid, run.failures) == (True, []), recipe
        assert len(run.schedule.faults) <= mutation.FAULTS_MAX
        assert schedules.parse(run.schedule.to_json()) == run.schedule


@pytest.mark.slow
@pytest.mark.usefixtures("short_runs_alone")
def test_a_search_is_a_function_of_its_seed() -> None:
    once, repeated, other = ([r for r, _ in islice(search.runs(THREE._replace(seed=s)), 25)] for s in (3, 3, 4))
    assert once == repeated
    assert once != other


@pytest.mark.usefixtures("short_runs_alone")
def test_a_search_in_slices_is_the_same_as_in_one_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "RUNS", 12)
    batch = Batch(SweepSpec(3, guided=True), (3,))
    monkeypatch.setattr(sweep, "SLICE_S", math.inf)
    unsliced = run_batch(batch)
    monkeypatch.setattr(sweep, "SLICE_S", 0)
    slices = [run_batch(batch)]
    while slices[-1].paused is not None:
        slices.append(run_batch(batch._replace(paused=slices[-1].paused)))
    assert len(slices) > 8
    assert slices[-1].results == unsliced.results
    assert sum((Counter(done.reached) for done in slices), Counter()) == unsliced.reached


@pytest.mark.slow
@pytest.mark.parametrize("interrupted", [False, True])
def test_a_search_that_is_cut_short_counts_the_runs_that_it_made(interrupted: bool) -> None:
    counts: list[int] = []

    def stop_after_a_slice(tally: SweepTally) -> None:
        counts.extend(so_far.runs for so_far in tally.searching)
        if counts and interrupted:
            raise KeyboardInterrupt
        if counts:
            searching._until_s = 0

    searching = Sweep(SweepSpec(3, guided=True), range(5), jobs=1, watch=stop_after_a_slice)
    tally = searching.run()
    assert (tally.runs, tally.simulations) == (1, counts[0])
    assert tally.valid == ("unknown" if interrupted else True)


def test_only_a_rare_bug_without_a_schedule_gets_a_guided_search_by_itself() -> None:
    with_schedule = SweepSpec(
        schedule=schedules.Schedule(
            seed=0, servers=3, duration_s=1, warm_up_s=0, majority_at_s=1, full_recovery_at_s=1, faults=()
        )
    )
    assert with_bug(SweepSpec(), "zxid-before-quorum").guided
    assert not with_bug(SweepSpec(), "zxid-before-quorum", guided=False).guided
    assert not with_bug(with_schedule, "zxid-before-quorum").guided
    assert not with_bug(SweepSpec(), "half-quorum").guided


@pytest.mark.parametrize(
    ("verdicts", "ends_as", "runs", "decided_by"),
    [
        ([True, True], True, 2, None),
        ([True, "unknown", True, "unknown"], "unknown", 4, 1),
        (["unknown", True, False, True], False, 3, 2),
        ([True, "raised", True], "unknown", 3, 1),
    ],
)
def test_a_seed_ends_as_the_worst_run_of_its_search(
    verdicts: list[object], ends_as: object, runs: int, decided_by: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    valid = THREE._replace(settings=SimulatorSettings(duration_s=31.0))
    without_faults = THREE._replace(
        schedule=schedules.Schedule(
            seed=0, servers=3, duration_s=1, warm_up_s=0, majority_at_s=1, full_recovery_at_s=1, faults=()
        )
    )
    real = {True: valid.run(), "unknown": without_faults.run(), False: valid._replace(bug="half-quorum").run()}
    assert all(run.valid == verdict for verdict, run in real.items())
    real["raised"] = dataclasses.replace(real[True], failures=["n1: the core failed: KeyError"])
    monkeypatch.setattr(
        search, "GuidedSearch", lambda base: [(RunRecipe(n, 3), real[v]) for n, v in enumerate(verdicts)]
    )
    [result] = run_batch(Batch(SweepSpec(3, guided=True), (9,))).results
    assert (result.seed, result.valid, result.runs) == (9, ends_as, runs)
    assert (result.recipe and result.recipe.seed) == decided_by


# ---- the command -----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_rare_bug_is_found_and_its_folder_repeats_it_byte_for_byte(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = ["--search", "guided", "--bug", "current-epoch-before-history", "--servers", 3, "--seeds", "0:1"]
    assert simulate(*argv, "--jobs", 1, "--no-explain", "--json", "--results", tmp_path) == 1
    result = json.loads(capsys.readouterr().out)
    [failing] = result["failing"]
    assert (failing["broken"], result["problems"]) == (["durability"], [])
    assert result["runs"] > search.DRAWN_FIRST
    discovered = Path(failing["run"])
    assert len(schedules.load(discovered / "schedule.json").faults) <= mutation.FAULTS_MAX
    repeated = shlex.split(failing["repeat"])[2:]
    assert simulate(*repeated, "--no-explain", "--results", tmp_path) == 1
    assert (tmp_path / "latest").resolve() != discovered
    assert (tmp_path / "latest" / "history.jsonl").read_bytes() == (discovered / "history.jsonl").read_bytes()
    assert simulate(*repeated, "--bug", "none", "--results", tmp_path) == 0


@pytest.mark.parametrize(
    ("argv", "reason"),
    [
        (["--seed", "4"], "Give --seeds 4:5."),
        (["--schedule", "tests/schedules/one-cut.json"], "Leave out --schedule."),
    ],
)
def test_what_describes_one_run_is_refused(argv: list[str], reason: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate("--search", "guided", *argv) == 254
    assert reason in capsys.readouterr().err


def test_every_kind_can_be_drawn_and_those_that_change_data_hit_one_server() -> None:
    damaged = set()
    for name, kind in KINDS.items():
        schedule = mutation.fresh_recipe(THREE, random.Random(name), (name,)).schedule
        assert schedule is not None
        damaged |= {fault.targets for fault in schedule.faults if kind.alone}
    assert damaged == {"n1"}
