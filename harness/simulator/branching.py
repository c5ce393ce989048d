"""Continues a simulated run from a given time with other seeds, to see what else could have happened.

    continue_from(RunRecipe(7, servers=5), at=12_345_678_901, seeds=range(12), summarize)   ->  twelve summaries

The model.  The run is simulated once up to that time.  There the process forks for each seed.  The child reseeds
(`World.reseed`), finishes the run, and sends its summary to the parent.

The rule.  A child's run is that of `recipe.branch(at, seed)`, byte for byte, so it can be repeated without forking.
"""

from __future__ import annotations

import os
import pickle
import signal
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TypeVar

import msgspec

from onethrone.harness import HarnessError
from onethrone.harness.results import folder as folders
from onethrone.harness.simulator.parameters import Branch, SimulationParameters, draw_parameters
from onethrone.harness.simulator.run import Fork, simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.nemesis.schedule import Schedule

T = TypeVar("T")


class RunRecipe(NamedTuple):
    """All the inputs that determine a simulated run."""

    seed: int
    servers: int
    schedule: Schedule | None = None
    bug: str = ""
    settings: SimulatorSettings = SimulatorSettings()
    parameters: SimulationParameters | None = None

    def run(self, **options: Any) -> SimulatedRun:
        return simulate(**self._asdict(), **options)

    def run_and_save(self, results: Path, name: str) -> tuple[SimulatedRun, Path]:
        """The run, and its new folder below `results`.  Raises UsageError, or HarnessError if it cannot be saved."""
        folder = folders.create(results, name)
        with folder.in_progress():
            try:
                return self.run(save_to=folder.path), folder.path
            except OSError as error:
                raise HarnessError(f"{folder.path}: the run cannot be saved: {error.strerror or error}") from None

    def branch(self, at: int, seed: int) -> RunRecipe:
        """The same run up to `at` (nanoseconds), reseeded from there on."""
        parameters = self.parameters or draw_parameters(self.seed)
        return self._replace(
            parameters=msgspec.structs.replace(parameters, branches=(*(parameters.branches or ()), Branch(at, seed)))
        )


class _AllForked(Exception):
    """The run has been continued under every seed, in other processes."""


def continue_from(recipe: RunRecipe, at: int, seeds: Iterable[int], summarize: Callable[[SimulatedRun], T]) -> list[T]:
    """Continue the run from `at` (nanoseconds) with each seed, and summarize each continuation.

    Returns:
        The summaries in the order of the seeds; none if the run ends before `at`.

    Raises:
        HarnessError: A child process failed.
    """
    summaries: list[T] = []
    to_parent = -1

    def next_seed() -> int:
        nonlocal to_parent
        for seed in seeds:
            read, write = os.pipe()
            child = os.fork()
            if not child:
                os.close(read)
                to_parent = write
                return seed
            os.close(write)
            summaries.append(_receive(read, child))
        raise _AllForked

    try:
        run = recipe.run(fork=Fork(at, next_seed))
        if to_parent >= 0:
            _send(to_parent, (True, summarize(run)))
    except _AllForked:
        pass
    except BaseException:
        if to_parent < 0:
            raise
        _send(to_parent, (False, traceback.format_exc()))
    return summaries


def _send(to_parent: int, answer: object) -> NoReturn:
    """Send the answer and exit, without closing or flushing anything inherited from the parent."""
    try:
        with os.fdopen(to_parent, "wb") as pipe:
            pickle.dump(answer, pipe)
    finally:
        os._exit(0)


def _receive(read: int, child: int) -> Any:
    try:
        with os.fdopen(read, "rb") as pipe:
            text = pipe.read()
    except BaseException:
        os.kill(child, signal.SIGKILL)
        raise
    finally:
        os.waitpid(child, 0)
    if not text:
        raise HarnessError("a process that continued a simulated run died")
    succeeded, answer = pickle.loads(text)
    if not succeeded:
        raise HarnessError(f"a continued run failed: {answer}")
    return answer
