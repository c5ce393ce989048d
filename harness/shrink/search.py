"""Making a failing case smaller: delta debugging over its faults, then passes over what each fault is.

The model.  A *case* is what a simulated run is a function of: a schedule, seeds, and the simulation parameters.
A predicate says whether a case still fails, and on which seeds.  The search holds the smallest case that does, and
offers the predicate smaller ones.  *Smaller* is one order (`size`), compared part by part:

    faults, conditions, servers, non-default simulation parameters, kinds, shapes, triggers, targets, permanent faults,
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

The main pass is ddmin (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002), over the
complements alone, the last faults first: what came after the failure goes at once.  The others are greedy, with
bisection for numbers.

Example: a schedule of 18 faults fails whenever f4 and f11 overlap.

    >>> search = Search(case, lambda case: case.seeds if overlap(case.schedule, "f4", "f11") else ())
    >>> best = search.run(passes.choose())
    >>> [fault.id for fault in best.faults]
    ['f4', 'f11']
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, Protocol

import msgspec

from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import FAULT_TYPES, Fault, When
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER

SERVERS_MIN = 3

SIMPLE_SHAPES = ("", "isolate", "split", "halves", "deaf", "mute", "link", "one-way")
SIMPLE_TARGETS = (
    REPORTER,
    "leader",
    "follower",
    "random",
    "previous-leader",
    "elected",
    "followers",
    "all",
    "minority",
)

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
        servers_min: int = SERVERS_MIN,
        suspects: Sequence[frozenset[str]] = (),
        prefetch: Callable[[Sequence[Case]], None] = lambda cases: None,
        improved: Callable[[Case, str], None] = lambda case, description: None,
    ) -> None:
        """Prepare a search.

        Args:
            case: A case that fails.
            fails: The predicate.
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

    def run(self, passes: Sequence[Callable[[Search], None]]) -> Case:
        """Shrink until no pass makes progress or the budget is spent, and return the best case."""
        try:
            while not self.complete:
                before = size(self.best)
                for pass_ in passes:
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
    schedule, faults = case.schedule, case.faults
    return (
        len(faults),
        bool(schedule.until) + sum(bool(fault.after) + bool(fault.until) for fault in faults),
        schedule.servers,
        len(non_default(case.parameters)),
        sum(FAULT_TYPES[fault.type].simplicity for fault in faults),
        sum(rank(fault.shape, SIMPLE_SHAPES) for fault in faults),
        sum(_trigger(fault.when) for fault in faults),
        sum(rank(fault.targets, SIMPLE_TARGETS) for fault in faults),
        sum(fault.for_s is None for fault in faults),
        sum(len(fault.params) for fault in faults),
        sum(_ms(fault.latest_s - fault.at_s + (fault.for_s or 0)) for fault in faults),
        _ms(schedule.duration_s),
        sum(_ms(phase_s) for phase_s, _ in schedule.phases()) + sum(_ms(fault.at_s) for fault in faults),
        sum(_digits(number) for number in _numbers(schedule)),
    )


def rank(word: str, simple: Sequence[str]) -> int:
    """The position of a shape or a target among the `simple` ones; all others come last."""
    return simple.index(word) if word in simple else len(simple)


def _trigger(when: When | None) -> int:
    """The complexity of a trigger."""
    return 0 if when is None else when.nth + bool(when.server) + bool(when.after_ms)


def _ms(seconds: float) -> int:
    """Times of a schedule are whole milliseconds."""
    return round(seconds * 1000)


def _numbers(schedule: Schedule) -> Iterator[float]:
    for fault in schedule.faults:
        yield fault.at_s
        yield fault.for_s or 0
        yield from (value for value in fault.params.values() if isinstance(value, int | float))


def _digits(number: float) -> int:
    """The number of significant digits."""
    return len(f"{number:f}".replace(".", "").strip("0"))


def non_default(parameters: SimulationParameters) -> list[str]:
    """The names of the simulation parameters that differ from their defaults."""
    defaults = SimulationParameters()
    return [name for name in parameters.__struct_fields__ if getattr(parameters, name) != getattr(defaults, name)]
