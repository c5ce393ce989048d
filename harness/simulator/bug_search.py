"""The search for every planted bug of the catalogue: is the harness able to see it, and how fast?"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from onethrone.checker.plural import plural
from onethrone.checker.results import Valid
from onethrone.harness.common import signals
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.harness.simulator.sweep import SweepSpec, make_pool
from onethrone.node import bugs

BUDGET_S, RARE_BUDGET_S = 60.0, 600.0
"""Seconds of one core within which a bug is to be found, and one that is rare."""
SIZES = (5, 3)
"""Ensembles that a bug is looked for in, in turn: a minority is soon dead in one of three, and holds more in one of
five."""


class BugSearch(NamedTuple):
    """How the search for one bug ended."""

    bug: str
    promise: str
    """That it is known to break."""
    seed: int | None
    """The first that broke this promise; None: none did."""
    runs: int
    servers: int
    """Of the ensemble that it was found in, or last looked for in."""
    took_s: float
    """Seconds of one core, whatever else the machine was doing."""
    broken: tuple[str, ...]
    """All promises that were broken on the way."""
    guided: bool = False
    recipe: RunRecipe | None = None
    """Of the run that broke the promise."""

    @property
    def in_words(self) -> str:
        seed = f"{'guided search of ' if self.guided else ''}seed {self.seed}"
        return f"{seed} of {self.servers} servers, {plural(self.runs, 'run')}, {self.took_s:.2f} s"


class CatalogueResult(NamedTuple):
    searches: tuple[BugSearch, ...]

    @property
    def missed(self) -> list[BugSearch]:
        return [find_all_bugs for find_all_bugs in self.searches if find_all_bugs.seed is None]

    @property
    def valid(self) -> Valid:
        """A harness that misses a bug is blind to something: what it says is unknown."""
        return "unknown" if self.missed or not self.searches else True

    @property
    def summary(self) -> str:
        width = max((len(find_all_bugs.bug) for find_all_bugs in self.searches), default=0)
        lines = [
            f"{s.bug:{width}}  {s.promise:14}  "
            + (s.in_words if s.seed is not None else f"NOT FOUND in {plural(s.runs, 'run')}")
            for s in self.searches
        ]
        lines.append(f"{len(self.searches) - len(self.missed)} of {len(self.searches)} planted bugs were found.")
        return "\n".join(lines)

    def to_json(self) -> dict[str, Any]:
        hidden = ("bug", "recipe")
        return {
            "valid": self.valid,
            "bugs": {s.bug: {k: v for k, v in s._asdict().items() if k not in hidden} for s in self.searches},
        }


def with_bug(spec: SweepSpec, bug: str, guided: bool | None = None) -> SweepSpec:
    """`spec` with this bug.  Unless `guided` says, a rare bug gets a guided search, which makes its own schedules."""
    if guided is None:
        guided = bugs.info(bug).rare and spec.schedule is None
    return spec._replace(bug=bug, guided=guided)


def find_bug(
    spec: SweepSpec, seeds: Iterable[int], sizes: Sequence[int] = SIZES, budget_s: float | None = None
) -> BugSearch:
    """The first run in which the bug of `spec` breaks the promise that it is known to break.

    `sizes` are the numbers of servers that seeds have in turn, in place of those of `spec`.
    """
    bug = bugs.info(spec.bug)
    if budget_s is None:
        budget_s = RARE_BUDGET_S if bug.rare and spec.guided else BUDGET_S
    began = time.process_time()
    runs, servers, found_by, found = 0, 0, None, None
    seen: dict[str, None] = {}
    coming = _runs(spec, seeds, sizes)
    while found is None and time.process_time() - began < budget_s and (one := next(coming, None)) is not None:
        seed, recipe, run = one
        runs, servers = runs + 1, recipe.servers
        seen |= dict.fromkeys(run.broken)
        if bug.promise in run.broken:
            found_by, found = seed, recipe
    took_s = time.process_time() - began
    return BugSearch(bug.name, bug.promise, found_by, runs, servers, took_s, tuple(seen), spec.guided, found)


def _runs(spec: SweepSpec, seeds: Iterable[int], sizes: Sequence[int]) -> Iterator[tuple[int, RunRecipe, SimulatedRun]]:
    """The runs of the seeds, each with its seed.  Searches of the different sizes take turns, run by run."""
    left = iter(seeds)
    while group := list(itertools.islice(left, len(sizes))):
        going = {seed: spec._replace(servers=sizes[seed % len(sizes)]).runs(seed) for seed in group}
        while going:
            for seed, runs in list(going.items()):
                if (one := next(runs, None)) is None:
                    del going[seed]
                else:
                    yield seed, *one


def find_all_bugs(
    spec: SweepSpec,
    seeds: Iterable[int],
    jobs: int,
    say: Callable[[str], None],
    sizes: Sequence[int] = SIZES,
    guided: bool | None = None,
) -> CatalogueResult:
    """Look for every bug of the catalogue, each on a core of its own.  `guided` is as for `planted`."""
    pool = make_pool(jobs)
    try:
        under_way = [
            pool.executor.submit(find_bug, with_bug(spec, name, guided), seeds, sizes) for name in bugs.names()
        ]
        for future in signals.completed(under_way):
            result = future.result()
            say(f"{result.bug}: " + (result.in_words if result.seed is not None else "not found"))
        return CatalogueResult(tuple(future.result() for future in under_way))
    except KeyboardInterrupt:
        pool.abandon()  # a worker may be at its bug for a minute
        raise
    finally:
        pool.close()
