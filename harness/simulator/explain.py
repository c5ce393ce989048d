"""Explains why a simulated run failed, by comparing it with similar runs.

The turning point.  The run is continued from points along its way with `SEEDS` other seeds and the same remaining
faults (`harness.simulator.branching`).  Early in the run few continuations break the promise; at the violation all do.
The turning point is the step at which their number jumps most.  The search tries `POINTS` points, then bisects the
interval with the largest jump.  So its cost is bounded in runs, and its result is deterministic.

The nearest passing run.  That is the same run without one fault, starting with the last one before the violation, or
else the same schedule with another seed.  The comparison covers each server's roles, phases, votes, starts and stops.
It ignores timing; otherwise the first difference would be a microsecond.

Both answers go into the run's folder and report (`harness.results.explanation_file`).  They take about 150 runs.
"""

from __future__ import annotations

import signal
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Executor
from itertools import pairwise, zip_longest
from pathlib import Path
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.common import signals
from onethrone.harness.common.progress import working
from onethrone.harness.report import report_run
from onethrone.harness.report.narrative import describe_op
from onethrone.harness.results.best_effort import warn, warn_on_error
from onethrone.harness.results.explanation_file import PASSING, Explanation, FirstDifference, TurningPoint
from onethrone.harness.simulator.branching import RunRecipe, continue_from
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.harness.simulator.sweep import make_pool
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.timeline import timed

STEPS_MAX = 100_000
"""Maximum number of steps of the protocol cores in a run that is explained.  Steps are the same on every machine.

A server that retries without a pause makes a run so large that repeating it took over 10 minutes and 1.5 GB.
"""
USUAL_S = 10.0
"""The usual seconds of an explanation."""


def explain_if_possible(
    recipe: RunRecipe, run: SimulatedRun, folder: Path, jobs: int, promise: str = ""
) -> Explanation | None:
    """Like `explain`, but warn and return None if that fails or is interrupted. The verdict stands."""
    if run.steps > STEPS_MAX:
        warn(
            f"{folder}: the run is too large to explain ({run.steps:,} steps; the limit is {STEPS_MAX:,}). "
            "The report has no turning point and no comparison with a passing run."
        )
        return None
    try:
        with (
            warn_on_error(f"{folder}: the failure cannot be explained"),
            signals.handled((signal.SIGTERM, signal.SIGHUP), signals.interrupt),
            working("explaining the failure", usually_s=USUAL_S),
        ):
            return explain(recipe, run, folder, jobs, promise)
    except KeyboardInterrupt:
        warn(f"{folder}: the explanation was interrupted")
    return None


def explain(recipe: RunRecipe, run: SimulatedRun, folder: Path, jobs: int, promise: str = "") -> Explanation:
    """Explain the first violation (of `promise`, if given) of the run that is saved in `folder`. Raises OSError."""
    recipe = recipe._replace(schedule=run.schedule, settings=run.settings, parameters=run.parameters)
    violation = next(candidate for candidate in run.verdict.violations if promise in ("", candidate.promise))
    pool = make_pool(jobs)
    try:
        passing = pool.executor.submit(find_passing_run, recipe, run.ops, violation)
        turning_point = find_turning_point(recipe, run.ops, violation, pool.executor)
        nearest = signals.result(passing)
    except BaseException:
        pool.abandon()
        raise
    finally:
        pool.close()
    if nearest is not None:
        (folder / PASSING).mkdir()
        nearest[0].run(save_to=folder / PASSING)
    explanation = Explanation(turning_point, None if nearest is None else nearest[1])
    explanation.write(folder)
    report_run(folder, run.verdict)
    return explanation


# ---- the nearest passing run --------------------------------------------------------------------------

FAULTS_MAX, OTHER_SEEDS_MAX = 16, 8
"""Maximum numbers of runs that are tried."""


def find_passing_run(
    recipe: RunRecipe, ops: Sequence[Op], violation: Violation
) -> tuple[RunRecipe, FirstDifference] | None:
    """Find the nearest run that keeps the violated promise, and its first difference from `ops`.

    `recipe` must include its schedule as it ran. Returns None if no nearby run passes.
    """
    for other, description in _nearby_runs(recipe, ops, violation):
        passing = other.run()
        result = next(candidate for candidate in passing.verdict.results if candidate.name == violation.promise)
        if result.status not in ("valid", "not tested"):
            continue
        difference = first_difference(ops, passing.ops, description)
        if difference is not None:
            return other, difference
    return None


def _nearby_runs(recipe: RunRecipe, ops: Sequence[Op], violation: Violation) -> Iterator[tuple[RunRecipe, str]]:
    schedule = recipe.schedule
    assert schedule is not None
    schedule = timed(schedule)  # otherwise one fault less would move all later ones
    faults = schedule.faults_by_part()
    started = [faults[op.value["fault"]].id for op in ops if op.process == "nemesis" and op.time <= violation.time]
    for fault_id in list(dict.fromkeys(reversed(started)))[:FAULTS_MAX]:
        yield recipe._replace(schedule=_without(schedule, fault_id)), f"without {fault_id} ({faults[fault_id].kind})"
    for step in range(1, 1 + OTHER_SEEDS_MAX):
        seed = (recipe.seed + step) % (SEED_MAX + 1)
        yield recipe._replace(seed=seed), f"in the world of seed {seed}"


def _without(schedule: Schedule, fault_id: str) -> Schedule:
    return schedule.only(fault for fault in schedule.faults if fault.id != fault_id)


def first_difference(ops: Iterable[Op], others: Iterable[Op], passing: str) -> FirstDifference | None:
    """The earliest point at which a server's reports differ between the two runs."""
    here, there = _by_server(ops), _by_server(others)
    differences: list[tuple[int, str, Op | None, Op | None]] = []
    for server in here:
        for op, other in zip_longest(here[server], there.get(server, ())):
            if op is None or other is None or _behavior(op) != _behavior(other):
                differences.append(
                    (min(either.time for either in (op, other) if either is not None), server, op, other)
                )
                break
    if not differences:
        return None
    at, server, op, other = min(differences, key=lambda row: row[:2])
    return FirstDifference(
        passing,
        server,
        at,
        None if op is None else op.index,
        _describe_op(op),
        None if other is None else other.index,
        _describe_op(other),
    )


def _by_server(ops: Iterable[Op]) -> dict[str, list[Op]]:
    ops_by_server: dict[str, list[Op]] = {}
    ending = False
    for op in ops:
        ending = ending or (op.f == "phase" and op.value["phase"] == "end")
        if ending and op.f == "stopped" and op.value.get("code") == 0:
            continue  # the teardown stops every server, which explains nothing
        if isinstance(op.process, str) and op.f in ("state", "started", "stopped"):
            ops_by_server.setdefault(op.process, []).append(op)
    return ops_by_server


def _behavior(op: Op) -> tuple[Any, ...]:
    value = op.value
    if op.f != "state":
        return op.f, value.get("how"), value.get("code")
    if value["role"] == "LOOKING":
        return "LOOKING", value["round"], value["vote"]["leader"]
    return value["role"], value["leader"], value["phase"], value["epoch"]


def _describe_op(op: Op | None) -> str:
    return "it reports nothing more" if op is None else f"{describe_op(op)}, at {op.time / 1e9:.3f} s"


# ---- the turning point --------------------------------------------------------------------------

SEEDS = 10
POINTS = 6
HALVINGS_MAX = 8


def find_turning_point(
    recipe: RunRecipe, ops: Sequence[Op], violation: Violation, executor: Executor
) -> TurningPoint | None:
    """The turning point of the failing run of `recipe`; None if nothing happened before the violation."""
    promise = violation.promise
    steps: dict[int, Op] = {}
    for op in ops:
        if isinstance(op.process, str) and op.time <= violation.time and op.f != "run":
            steps.setdefault(op.time, op)
    times = sorted(steps)
    if len(times) < 2:
        return None
    last = len(times) - 1

    def failures_from(n: int) -> int:
        return signals.result(executor.submit(count_failures, recipe, times[n] + 1, promise))

    failing = {0: failures_from(0), last: SEEDS}
    if failing[0] < SEEDS:  # otherwise no step matters: every seed fails under these faults
        spread = {_latest_index(times, violation.time * n // POINTS) for n in range(1, POINTS)} - {0, last}
        futures = {n: executor.submit(count_failures, recipe, times[n] + 1, promise) for n in sorted(spread)}
        failing |= {n: signals.result(future) for n, future in futures.items()}
    for _ in range(HALVINGS_MAX if failing[0] < SEEDS else 0):
        a, b = _largest_jump(failing)
        if b - a == 1:
            break
        middle = (a + b) // 2
        failing[middle] = failures_from(middle)
    a, b = _largest_jump(failing)
    op = steps[times[b]]
    points = tuple((times[n], failing[n]) for n in sorted(failing))
    return TurningPoint(promise, SEEDS, points, failing[a], failing[b], op.time, op.index, describe_op(op))


def count_failures(recipe: RunRecipe, at: int, promise: str) -> int:
    """How many continuations from `at` break the promise."""
    return sum(continue_from(recipe, at, range(SEEDS), lambda run: promise in run.broken))


def _latest_index(times: list[int], at: int) -> int:
    """The index of the latest time up to `at`, or 0."""
    return max(0, sum(time <= at for time in times) - 1)


def _largest_jump(failing: dict[int, int]) -> tuple[int, int]:
    """The adjacent points between which the number of failures rises most; the last such pair."""
    return max(pairwise(sorted(failing)), key=lambda pair: (failing[pair[1]] - failing[pair[0]], pair))
