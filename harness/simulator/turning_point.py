"""When a failure became inevitable: the failing run is continued from points along its way under other seeds.

The model.  A *point* lies just after something that happened in the run: a report of a server, a step of a fault.  The
run is continued from there under `SEEDS` other seeds (`harness.simulator.branching`), with the same faults still to
come, and counted is how many of them break the same promise.  Early in the run few do.  At the violation all do, since
its proof is in the history by then.  Where the share jumps most, there is the *turning point*.

The search.  `POINTS` are spread over the time up to the violation.  Then the interval with the largest jump is halved,
until its ends are neighbours: the step between them is named.  So the cost is bounded, in runs and not in time, and
the result is a function of the run.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Executor
from itertools import pairwise

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.common import signals
from onethrone.harness.report.narrative import describe_op
from onethrone.harness.results.explanation import TurningPoint
from onethrone.harness.simulator.branching import RunRecipe, continued

SEEDS = 10
POINTS = 6
HALVINGS_MAX = 8


def find(recipe: RunRecipe, ops: Sequence[Op], violation: Violation, executor: Executor) -> TurningPoint | None:
    """That of the run of `recipe`, which has these ops and this violation; None: nothing happened before."""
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
        return signals.result(executor.submit(failures, recipe, times[n] + 1, promise))

    failing = {0: failures_from(0), last: SEEDS}
    if failing[0] < SEEDS:  # otherwise no step matters: every world fails under these faults
        spread = {_latest(times, violation.time * n // POINTS) for n in range(1, POINTS)} - {0, last}
        asked = {n: executor.submit(failures, recipe, times[n] + 1, promise) for n in sorted(spread)}
        failing |= {n: signals.result(future) for n, future in asked.items()}
    for _ in range(HALVINGS_MAX if failing[0] < SEEDS else 0):
        a, b = _jump(failing)
        if b - a == 1:
            break
        middle = (a + b) // 2
        failing[middle] = failures_from(middle)
    a, b = _jump(failing)
    op = steps[times[b]]
    points = tuple((times[n], failing[n]) for n in sorted(failing))
    return TurningPoint(promise, SEEDS, points, failing[a], failing[b], op.time, op.index, describe_op(op))


def failures(recipe: RunRecipe, at: int, promise: str) -> int:
    """How many continuations from `at` break the promise."""
    return sum(continued(recipe, at, range(SEEDS), lambda run: promise in run.broken))


def _latest(times: list[int], at: int) -> int:
    """The place of the latest time up to `at`, or the first."""
    return max(0, sum(time <= at for time in times) - 1)


def _jump(failing: dict[int, int]) -> tuple[int, int]:
    """The neighbouring points between which the share rises most; of equals the last."""
    return max(pairwise(sorted(failing)), key=lambda pair: (failing[pair[1]] - failing[pair[0]], pair))
