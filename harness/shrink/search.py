"""Making a failing case smaller: delta debugging over its faults, then passes over what each fault is.

The model.  A *case* is what a simulated run is a function of: a schedule, seeds, and the simulation parameters.
A predicate says whether a case still fails, and on which seeds.  The search holds the smallest case that does, and
offers the predicate smaller ones.  *Smaller* is one order (`size`), compared part by part:

    faults, servers, non-default simulation parameters, kinds, shapes, triggers, targets, permanent faults,
    fault parameters, seconds of faults, seconds of the run, start times, digits

The rules:

1.  Only smaller cases are accepted.  Sizes are equally long tuples of natural numbers, which have no infinite
    descending chain.  So the search terminates, whatever the predicate answers.
2.  The predicate's answers are cached.
3.  The first of several candidates that fails is taken, in the order of the passes, never the first that is known: so
    the result does not depend on how many cores there are.
4.  Every candidate is a schedule that keeps the rules of `nemesis.schedule`.
5.  The passes repeat until none of them changes anything.  When the predicate may make no more runs (`BudgetSpent`),
    what was found by then stays.

The first pass is ddmin (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002), over the
complements alone, the last faults first: what came after the failure goes at once.  The others are greedy, with
bisection for numbers.

Example: a schedule of 18 faults fails whenever f4 and f11 overlap.

    >>> best = Search(case, lambda case: case.seeds if overlap(case.schedule, "f4", "f11") else ()).run()
    >>> [fault.id for fault in best.faults]
    ['f4', 'f11']
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

import msgspec

from onethrone.harness.shrink import passes
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.schedule import Schedule

SERVERS_MIN = 3

Size = tuple[int, ...]
Seeds = tuple[int, ...]


class Case(msgspec.Struct, frozen=True):
    """The inputs of a run, except the bug. It fails on `seeds`, of which the first is the one to report."""

    schedule: Schedule
    seeds: Seeds
    parameters: SimulationParameters

    @property
    def faults(self) -> tuple[Fault, ...]:
        return self.schedule.faults

    def key(self) -> bytes:
        """Identifies the case apart from its seeds, which the predicate chooses."""
        return self.schedule.to_json().encode() + msgspec.json.encode(self.parameters)


class Candidate(NamedTuple):
    """A case that may be smaller, with a description of the change."""

    case: Case
    description: str


class Fails(Protocol):
    """The predicate."""

    def __call__(self, case: Case) -> Seeds:
        """The seeds on which the case fails; none: it does not.  Raises BudgetSpent."""


class BudgetSpent(Exception):
    """The search has used up its time or its runs."""


class Search:
    """`best` always holds the smallest failing case so far."""

    def __init__(
        self,
        case: Case,
        fails: Fails,
        *,
        shorten_recovery: bool = False,
        slow: bool = False,
        servers_min: int = SERVERS_MIN,
        suspects: Sequence[frozenset[str]] = (),
        prefetch: Callable[[Sequence[Case]], None] = lambda cases: None,
        improved: Callable[[Case, str], None] = lambda case, description: None,
    ) -> None:
        """Prepare a search.

        Args:
            case: A case that fails.
            fails: The predicate.
            shorten_recovery: Whether the recovery phases may be shortened, too.
            slow: Whether each evaluation takes minutes. If so, only faults are removed and simplified.
            servers_min: The smallest ensemble to try.
            suspects: Sets of fault ids to try first.
            prefetch: Receives the cases that may be evaluated next, in order.
            improved: Receives each smaller failing case, with a description of the change.
        """
        self.best = case
        self.servers_min = servers_min
        self.suspects = suspects
        self.complete = False
        """Whether the search finished: no pass found a smaller case."""
        self.interrupted = False
        """Whether the user stopped the search."""
        self.evaluations = 0
        """Number of calls of the predicate."""
        self._fails = fails
        self._prefetch = prefetch
        self._improved = improved
        self._answers: dict[bytes, Seeds] = {case.key(): case.seeds}
        self._passes = passes.choose(shorten_recovery=shorten_recovery, slow=slow)

    def run(self) -> Case:
        """Shrink until no pass makes progress or the budget is spent, and return the best case."""
        try:
            while not self.complete:
                before = size(self.best)
                for pass_ in self._passes:
                    pass_(self)
                self.complete = size(self.best) == before
        except BudgetSpent:
            pass
        return self.best

    def try_each(self, candidates: Sequence[Candidate | None]) -> int | None:
        """Accept the first candidate that is smaller and fails, and return its index. None candidates are skipped."""
        eligible = [(n, c) for n, c in enumerate(candidates) if c is not None and size(c.case) < size(self.best)]
        self._prefetch([c.case for _, c in eligible if c.case.key() not in self._answers])
        for number, candidate in eligible:
            seeds = self._evaluate(candidate.case)
            if seeds:
                self.best = msgspec.structs.replace(candidate.case, seeds=seeds)
                self._improved(self.best, candidate.description)
                return number
        return None

    def try_one(self, candidate: Candidate | None) -> bool:
        return self.try_each([candidate]) is not None

    def with_schedule(self, schedule: Schedule | None, description: str) -> Candidate | None:
        """The best case with another schedule, where there is one."""
        return (
            None if schedule is None else Candidate(msgspec.structs.replace(self.best, schedule=schedule), description)
        )

    def with_parameters(self, parameters: SimulationParameters, description: str) -> Candidate:
        return Candidate(msgspec.structs.replace(self.best, parameters=parameters), description)

    def _evaluate(self, case: Case) -> Seeds:
        key = case.key()
        if key not in self._answers:
            self.evaluations += 1
            self._answers[key] = self._fails(case)
        return self._answers[key]


def size(case: Case) -> Size:
    """How large a case is; the module's docstring names the parts."""
    return passes.size(case.schedule, len(passes.non_default(case.parameters)))
