"""The instants that are worth going back to, and which one is next.

The model.  The corpus is a tree: the disks of a feature (`harness.simulator.guided.trace`), below them its detail, then
its edge, and below that a few instants at which runs reached it.  The rules:

1.  A cell's *energy* is 1 / (1 + visits).  A run that passes through it is a visit, and so is each time that it is
    chosen.  So a new cell gets several runs soon, and one that every run reaches gets hardly any.
2.  The search chooses disks by their energy, then a detail and an edge by theirs, then one of its instants.
3.  A cell keeps the instants that took the fewest faults.  Ties are broken at random, so other parameters get a turn.
4.  To *aim* at a coverage point that no run has reached, it goes back to the nearest one in the source that a run has.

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
        self.children: dict[Hashable, Cell] = {}
        self.branch_points: list[BranchPoint] = []

    def child(self, key: Hashable) -> Cell:
        return self.children.get(key) or self.children.setdefault(key, Cell())


class Corpus:
    """`rarity`: the power to which energy is raised; with 0 all cells are alike."""

    def __init__(self, rng: random.Random, rarity: float) -> None:
        self._rng = rng
        self._rarity = rarity
        self._root = Cell()

    def __bool__(self) -> bool:
        return bool(self._root.children)

    def add(self, reached: Iterable[tuple[Feature, BranchPoint]]) -> None:
        """Add the features that one run reached."""
        visited = set()
        for feature, point in reached:
            cell = self._root
            for part in feature:
                cell = cell.child(part)
                visited.add(cell)
            points = cell.branch_points
            points.insert(self._rng.randint(0, len(points)), point)
            points.sort(key=lambda candidate: candidate.faults)
            del points[BRANCH_POINTS_MAX:]
        for cell in visited:
            cell.visits += 1

    def aim(self, missing: Sequence[str]) -> BranchPoint:
        """Choose a branch point near one of these coverage points, if possible. Raises IndexError if empty."""
        for coverage_point in coverage_points.neighbors(self._rng.choice(missing)) if missing else ():
            if (cell := self._root.children.get(coverage_point)) is not None:
                return self._rng.choice(cell.branch_points)
        return self.choose()

    def choose(self) -> BranchPoint:
        """Raises IndexError if it is empty."""
        cell = self._root
        while cell.children:
            children = list(cell.children.values())
            [cell] = self._rng.choices(children, [(1 + candidate.visits) ** -self._rarity for candidate in children])
            cell.visits += 1
        return self._rng.choice(cell.branch_points)
