"""The loop of a guided search: choose an instant, branch off the earlier run there, record what the new one reached.

    runs(RunRecipe(7, servers=3, bug="zxid-before-quorum"))   ->  up to `RUNS` runs, each with its recipe

The rules:

1.  A search is a function of its seed and its ensemble, as a run is.  It never looks at a clock.
2.  Each run is judged by the checkers, like any other.  A short one that is not valid is run again with recovery phases
    of the usual length, so that a correct server can converge.  That run counts, unless it hides a violation.
3.  A run in which no fault happened, because no event came, shows nothing and is left out.
4.  The first runs, and every fifth after them, are ordinary seeds with their long storms.  Some bugs need many faults
    or many writes more than precision: short runs alone missed five of the catalog within 8 s.
5.  A search ends after `RUNS` runs.  The next seed begins with an empty corpus, so no dead end lasts, and seeds can
    run on different machines.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import NamedTuple

from onethrone.harness.plan import generator
from onethrone.harness.simulator import coverage_points
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.guided import mutation
from onethrone.harness.simulator.guided.corpus import Corpus
from onethrone.harness.simulator.guided.trace import Trace
from onethrone.harness.simulator.parameters import draw_parameters
from onethrone.harness.simulator.run import run_value
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.nemesis import SEED_MAX

RUNS = 2_000
DRAWN_FIRST, DRAWN_EVERY = 10, 5


class SearchOptions(NamedTuple):
    """Tuning of a search. The benchmark `search_trials.py` turns parts off to measure their value."""

    returns: float = 0.9
    """The share of short runs that branch off an earlier one; the others are fresh."""
    reseeds: float = 0.5
    """The share of those that reseed at the branch point."""
    rarity: float = 1.0
    """How much it prefers what few runs have reached: see `Corpus`."""
    aims: float = 0.1
    """The share of returns that go to an instant close to a coverage point that the search has not reached."""


DEFAULT_OPTIONS = SearchOptions()


class GuidedSearch:
    """The search of `base.seed`, with the servers, bug and settings of `base`.  Iterating gives the runs that are left.

    Their faults are of these `kinds`; without any, each seed draws its own.  Between two runs a search can be pickled,
    and continues in another process as it would have here.
    """

    def __init__(self, base: RunRecipe, options: SearchOptions = DEFAULT_OPTIONS, kinds: tuple[str, ...] = ()) -> None:
        self._base, self._options, self._kinds = base, options, kinds
        self._rng = random.Random(f"guided {base.seed}")
        self._corpus = Corpus(self._rng, options.rarity)
        self._recovery_s = generator.recovery_phase_s(run_value(base.seed, base.servers, base.bug, base.settings))
        self._reached: set[str] = set()
        self._run_count = 0

    def __iter__(self) -> Iterator[tuple[RunRecipe, SimulatedRun]]:
        while self._run_count < RUNS:
            drawn = self._run_count < DRAWN_FIRST or self._run_count % DRAWN_EVERY == 0
            self._run_count += 1
            recipe, run = self._random_run() if drawn else self._short_run()
            if drawn or run.valid is False or not run.verdict.lacks_only_faults:
                yield recipe, run

    def _random_run(self) -> tuple[RunRecipe, SimulatedRun]:
        seed = self._rng.randrange(SEED_MAX)
        recipe = self._base._replace(seed=seed, parameters=draw_parameters(seed, self._kinds))
        run = recipe.run()
        self._reached.update(run.reached)
        return recipe, run

    def _short_run(self) -> tuple[RunRecipe, SimulatedRun]:
        recipe, trace = self._mutated(), Trace()
        run = recipe.run(watch=trace.watch)
        self._corpus.add(mutation.branch_points(recipe, run.ops, trace))
        self._reached.update(run.reached)
        if run.valid is not True:
            longer = mutation.with_recovery(recipe, self._recovery_s)
            rerun = longer.run()
            if {*rerun.broken} >= {*run.broken}:
                return longer, rerun
        return recipe, run

    def _mutated(self) -> RunRecipe:
        rng, corpus, options = self._rng, self._corpus, self._options
        if not (corpus and rng.random() < options.returns):
            return mutation.fresh_recipe(self._base, rng, self._kinds)
        point = corpus.aim(coverage_points.unreached(self._reached)) if rng.random() < options.aims else corpus.choose()
        return mutation.mutate(point, rng.random() < options.reseeds, rng)


def runs(
    base: RunRecipe, options: SearchOptions = DEFAULT_OPTIONS, kinds: tuple[str, ...] = ()
) -> Iterator[tuple[RunRecipe, SimulatedRun]]:
    """All runs of a `GuidedSearch`."""
    return iter(GuidedSearch(base, options, kinds))
