"""Why a simulated run failed: what other runs, near to it, can show.

When did the failure become inevitable (`turning_point`), and what went differently in the nearest run that passes
(`passing_run`)?  The answers go into the run's folder and its report (`harness.results.explanation`).  They take about
150 runs, so some seconds, on as many cores as there are.  A run of more than `STEPS_MAX` steps is not explained.
"""

from __future__ import annotations

import signal
from pathlib import Path

from onethrone.harness.common import signals
from onethrone.harness.report import report_run
from onethrone.harness.results.best_effort import warn, warn_on_error
from onethrone.harness.results.explanation import PASSING, Explanation
from onethrone.harness.simulator import passing_run, turning_point
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.harness.simulator.sweep import make_pool

STEPS_MAX = 100_000
"""Maximum number of steps of the protocol cores in a run that is explained.  Steps are the same on every machine.

A server that retries without a pause makes a run so large that repeating it took over 10 minutes and 1.5 GB.
"""


def explain_if_possible(
    recipe: RunRecipe, run: SimulatedRun, folder: Path, jobs: int, promise: str = ""
) -> Explanation | None:
    """The same as `explain`; None, with a warning, if that fails or is interrupted: the verdict stands."""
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
        ):
            return explain(recipe, run, folder, jobs, promise)
    except KeyboardInterrupt:
        warn(f"{folder}: the explanation was interrupted")
    return None


def explain(recipe: RunRecipe, run: SimulatedRun, folder: Path, jobs: int, promise: str = "") -> Explanation:
    """Explains the first violation (of `promise`) in `run`, which is that of `recipe` and is kept in `folder`.

    Raises OSError: no room.
    """
    recipe = recipe._replace(schedule=run.schedule, settings=run.settings, knobs=run.knobs)
    violation = next(one for one in run.verdict.violations if promise in ("", one.promise))
    pool = make_pool(jobs)
    try:
        passing = pool.executor.submit(passing_run.find, recipe, run.ops, violation)
        turned = turning_point.find(recipe, run.ops, violation, pool.executor)
        nearest = signals.result(passing)
    except BaseException:
        pool.abandon()
        raise
    finally:
        pool.close()
    if nearest is not None:
        (folder / PASSING).mkdir()
        nearest[0].run(keep=folder / PASSING)
    found = Explanation(turned, None if nearest is None else nearest[1])
    found.write(folder)
    report_run(folder, run.verdict)
    return found
