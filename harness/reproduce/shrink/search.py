"""Makes a failing case smaller, first by removing faults (delta debugging) and then by simplifying each fault.

A *case* is the input of a simulated run: a schedule, seeds, and the simulation parameters. A predicate says whether a
case still fails, and on which seeds. The search keeps the smallest failing case, and offers smaller ones to the
predicate. Cases are ordered by `size`, which compares these parts in order:

    faults, waits, servers, nondefault simulation parameters, fault types, shapes, triggers, targets, permanent faults,
    fault parameters, duration of the faults, duration of the run, start times, digits

The rules:

1.  Only smaller cases are accepted. Sizes are equally long tuples of natural numbers, which cannot decrease forever. So
    the search terminates, whatever the predicate answers.
2.  The predicate's answers are cached.
3.  Of several candidates, the search takes the first that fails in the order of the pass, not the first whose result
    arrives. So the result does not depend on the number of cores.
4.  Every candidate is a valid schedule according to `nemesis.schedule`.
5.  The passes repeat until none of them changes anything. If the predicate runs out of budget (`BudgetSpent`), the best
    case so far is kept.

The main pass is ddmin (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002). It tests only
the complements, and removes the last faults first, so that everything after the failure is dropped quickly. The other
passes are greedy, and use bisection for numbers.

Example: a schedule of 18 faults fails whenever f4 and f11 overlap.

    search = Search(case, lambda case: case.seeds if overlap(case.schedule, "f4", "f11") else ())
    best = search.run(passes.choose())
    [fault.id for fault in best.faults]  # ['f4', 'f11']
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, Protocol

import msgspec

from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, When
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
    """The inputs of a simulated run, except the bug. `seeds` are the seeds to try, and the first is known to fail."""

    schedule: Schedule
    seeds: Seeds
    parameters: SimulationParameters

    @property
    def faults(self) -> tuple[FaultSpec, ...]:
        """The faults of the case's schedule."""
        return self.schedule.faults

    def key(self) -> bytes:
        """Returns a cache key for the schedule and parameters. It omits the seeds, which the predicate chooses."""
        return self.schedule.to_json().encode() + msgspec.json.encode(self.parameters)


class Candidate(NamedTuple):
    """A case that may be smaller, with a description of the change."""

    case: Case
    description: str


class Fails(Protocol):
    """The predicate of a `Search`, which decides whether a case still fails."""

    def __call__(self, case: Case) -> Seeds:
        """Returns the seeds to keep, a failing seed first, or () if the case passes. Raises BudgetSpent."""


class BudgetSpent(Exception):
    """The search has used up its time or its runs."""


class Search:
    """Shrinks a failing case by applying passes to it. `best` always holds the smallest failing case so far."""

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
            pass  # the best case so far is the result, and `complete` stays False
        return self.best

    def try_each(self, candidates: Sequence[Candidate | None]) -> int | None:
        """Makes the first candidate that is smaller and still fails the best case, and returns its index.

        Returns None if there is no such candidate. Candidates that are None are skipped.
        """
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
        """Makes the candidate the best case if it is smaller and still fails, and returns whether it did."""
        return self.try_each([candidate]) is not None

    def with_schedule(self, schedule: Schedule | None, description: str) -> Candidate | None:
        """Returns a candidate that is the best case with this schedule, or None if `schedule` is None."""
        if schedule is None:
            return None
        return Candidate(msgspec.structs.replace(self.best, schedule=schedule), description)

    def with_parameters(self, parameters: SimulationParameters, description: str) -> Candidate:
        """Returns a candidate that is the best case with these simulation parameters."""
        return Candidate(msgspec.structs.replace(self.best, parameters=parameters), description)

    def _evaluate(self, case: Case) -> Seeds:
        """Returns the predicate's answer for the case (empty if it passes), from the cache if possible."""
        key = case.key()
        if key not in self._answers:
            self.evaluations += 1
            self._answers[key] = self._fails(case)
        return self._answers[key]


def size(case: Case) -> Size:
    """Returns a tuple that orders cases from simple to complex: by faults first, then waits, servers, and so on."""
    schedule, faults = case.schedule, case.faults
    return (
        len(faults),
        _count_waits(schedule),
        schedule.servers,
        len(non_default(case.parameters)),
        sum(FAULT_TYPES[fault.type].simplicity for fault in faults),
        sum(rank(fault.shape, SIMPLE_SHAPES) for fault in faults),
        sum(_trigger_complexity(fault.when) for fault in faults),
        sum(rank(fault.targets, SIMPLE_TARGETS) for fault in faults),
        sum(fault.for_s is None for fault in faults),
        sum(len(fault.params) for fault in faults),
        sum(_ms(fault.latest_s - fault.at_s + (fault.for_s or 0)) for fault in faults),
        _ms(schedule.duration_s),
        sum(_ms(phase_s) for phase_s, _ in schedule.phases()) + sum(_ms(fault.at_s) for fault in faults),
        sum(_digits(number) for number in _numbers(schedule)),
    )


def rank(word: str, simple: Sequence[str]) -> int:
    """Returns the position of a shape or target in the list `simple`, or the list's length if it is not in there."""
    return simple.index(word) if word in simple else len(simple)


def _count_waits(schedule: Schedule) -> int:
    """Returns how many conditions the schedule waits for: in its recovery phases, and before or during a fault."""
    conditions = [schedule.until]
    for fault in schedule.faults:
        conditions += [fault.after, fault.until]
    return len([condition for condition in conditions if condition])


def _trigger_complexity(when: When | None) -> int:
    """Returns a trigger's complexity: 0 for no trigger, otherwise its `nth` plus 1 for each option that is set."""
    if when is None:
        return 0
    options = [option for option in (when.server, when.after_ms) if option]
    return when.nth + len(options)


def _ms(seconds: float) -> int:
    """Converts seconds to whole milliseconds, which is the resolution of a schedule."""
    return round(seconds * 1000)


def _numbers(schedule: Schedule) -> Iterator[float]:
    """Yields the start time, the duration and the numeric parameters of every fault."""
    for fault in schedule.faults:
        yield fault.at_s
        yield fault.for_s or 0
        yield from (value for value in fault.params.values() if isinstance(value, int | float))


def _digits(number: float) -> int:
    """Returns the number of significant digits."""
    return len(f"{number:f}".replace(".", "").strip("0"))


def non_default(parameters: SimulationParameters) -> list[str]:
    """Returns the names of the simulation parameters that differ from their defaults."""
    defaults = SimulationParameters()
    return [name for name in parameters.__struct_fields__ if getattr(parameters, name) != getattr(defaults, name)]
