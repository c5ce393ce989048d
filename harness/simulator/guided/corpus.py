"""The instants that are worth going back to, and which one is next.

The model.  The corpus is a tree: the disks of a feature (`harness.simulator.guided.trace`), below them its detail, then
its edge, and below that a few instants at which runs reached it.  The rules:

1.  A niche's *energy* is 1 / (1 + visits).  A run that passes through it is a visit, and so is each time that it is
    chosen.  So a new niche gets several runs soon, and one that every run reaches gets hardly any.
2.  The search chooses disks by their energy, then a detail and an edge by theirs, then one of its instants.
3.  A niche keeps the instants that took the fewest faults.  Among equals chance decides, so other knobs get a turn.
4.  To *aim* at a mark that no run has reached, it goes back to the nearest mark in the source that one has.

Memory: at most `BRANCH_POINTS_MAX` instants for each feature, and their recipes.
"""

from __future__ import annotations

import random
from collections.abc import Hashable, Iterable, Sequence

from onethrone.harness.simulator import coverage_points
from onethrone.harness.simulator.guided.mutation import BranchPoint
from onethrone.harness.simulator.guided.trace import Feature

BRANCH_POINTS_MAX = 4


class Cell:
    """A node of the tree."""

    def __init__(self) -> None:
        self.visits = 0
        self.below: dict[Hashable, Cell] = {}
        self.departures: list[BranchPoint] = []

    def child(self, key: Hashable) -> Cell:
        return self.below.get(key) or self.below.setdefault(key, Cell())


class Corpus:
    """`rarity`: the power to which energy is raised; with 0 all niches are alike."""

    def __init__(self, rng: random.Random, rarity: float) -> None:
        self._rng = rng
        self._rarity = rarity
        self._root = Cell()

    def __bool__(self) -> bool:
        return bool(self._root.below)

    def add(self, reached: Iterable[tuple[Feature, BranchPoint]]) -> None:
        """Takes what one run reached."""
        passed = set()
        for feature, departure in reached:
            niche = self._root
            for part in feature:
                niche = niche.child(part)
                passed.add(niche)
            kept = niche.departures
            kept.insert(self._rng.randint(0, len(kept)), departure)
            kept.sort(key=lambda one: one.faults)
            del kept[BRANCH_POINTS_MAX:]
        for niche in passed:
            niche.visits += 1

    def aim(self, missing: Sequence[str]) -> BranchPoint:
        """An instant close to one of these marks, if there is one, or any.  Raises IndexError if it is empty."""
        for mark in coverage_points.neighbors(self._rng.choice(missing)) if missing else ():
            if (niche := self._root.below.get(mark)) is not None:
                return self._rng.choice(niche.departures)
        return self.choose()

    def choose(self) -> BranchPoint:
        """Raises IndexError if it is empty."""
        niche = self._root
        while niche.below:
            below = list(niche.below.values())
            [niche] = self._rng.choices(below, [(1 + one.visits) ** -self._rarity for one in below])
            niche.visits += 1
        return self._rng.choice(niche.departures)
