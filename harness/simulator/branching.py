"""A simulated run continued from one of its instants under other seeds: what else could have happened from there on.

    continued(RunRecipe(7, servers=5), at=12_345_678_901, seeds=range(12), summarise)   ->  twelve summaries

The model.  The run is simulated once, up to the instant.  There the process forks for each seed; the child draws all
chance anew from it (`World.reseed`), goes on to the end of the run, and sends back what `summarise` makes of it.

The rule.  A child's run is that of `recipe.branch(at, seed)`, byte for byte.  So what was found by forking can be had
again anywhere without it.
"""

from __future__ import annotations

import os
import pickle
import signal
import traceback
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, NoReturn, TypeVar

import msgspec

from onethrone.harness import HarnessError
from onethrone.harness.simulator.parameters import Branch, SimulationParameters, draw_parameters
from onethrone.harness.simulator.run import Fork, simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.nemesis.schedule import Schedule

T = TypeVar("T")


class RunRecipe(NamedTuple):
    """All that a simulated run is a function of."""

    seed: int
    servers: int
    schedule: Schedule | None = None
    bug: str = ""
    settings: SimulatorSettings = SimulatorSettings()
    parameters: SimulationParameters | None = None

    def run(self, **more: Any) -> SimulatedRun:
        return simulate(**self._asdict(), **more)

    def branch(self, at: int, seed: int) -> RunRecipe:
        """The same run up to `at`, and from there on another."""
        parameters = self.parameters or draw_parameters(self.seed)
        return self._replace(
            parameters=msgspec.structs.replace(parameters, branches=(*(parameters.branches or ()), Branch(at, seed)))
        )


class _AllForked(Exception):
    """The run has been continued under every seed, in other processes."""


def continue_from(recipe: RunRecipe, at: int, seeds: Iterable[int], summarise: Callable[[SimulatedRun], T]) -> list[T]:
    """What `summarise` says of the run when it is continued from `at` under each of the seeds, in their order.

    Empty where the run is over by then.  Raises HarnessError when a child dies.
    """
    found: list[T] = []
    to_parent = -1

    def seed_there() -> int:
        nonlocal to_parent
        for seed in seeds:
            read, write = os.pipe()
            child = os.fork()
            if not child:
                os.close(read)
                to_parent = write
                return seed
            os.close(write)
            found.append(_answer(read, child))
        raise _AllForked

    try:
        run = recipe.run(fork=Fork(at, seed_there))
        if to_parent >= 0:
            _send(to_parent, (True, summarise(run)))
    except _AllForked:
        pass
    except BaseException:
        if to_parent < 0:
            raise
        _send(to_parent, (False, traceback.format_exc()))
    return found


def _send(to_parent: int, answer: object) -> NoReturn:
    """The child's last deed: nothing of the parent's that it has a copy of is closed or flushed."""
    try:
        with os.fdopen(to_parent, "wb") as pipe:
            pickle.dump(answer, pipe)
    finally:
        os._exit(0)


def _answer(read: int, child: int) -> Any:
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
    ended, answer = pickle.loads(text)
    if not ended:
        raise HarnessError(f"a continued run failed: {answer}")
    return answer
