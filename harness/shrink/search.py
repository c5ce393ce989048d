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

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple, Protocol

import msgspec

from onethrone.harness.shrink import passes
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.schedule import Schedule

SERVERS_MIN = 3
FAULT_MIN_S = 0.05
CALM_S = 1.0
END_S = 2.0
"""The initial length of a permanent fault when it is given an end."""
BISECTIONS_MAX = 6
NEAR_S, NEAR = 0.05, 0.15
"""A time is short enough when what is known to be too short is so near: nobody reads the difference."""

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
        """Without its seeds, which are what the predicate answers."""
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
    """One search.  `best` is the smallest failing case so far, from the beginning on."""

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
        self._passes = [
            _fewer_faults,
            _fewer_servers,
            _default_parameters,
            _simpler_faults,
            _plainer_params,
            _shorter_run,
        ]
        self._passes += [_shorter_recovery] if shorten_recovery else []
        self._passes += [_shorter_faults, _rounder]
        if slow:
            self._passes = [_fewer_faults, _simpler_faults, _plainer_params]

    def run(self) -> Case:
        """Makes it as small as it gets, or as the budget allows."""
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
    return passes.size(case.schedule, len(non_default(case.parameters)))


def non_default(parameters: SimulationParameters) -> list[str]:
    """The names of the simulation parameters that differ from their defaults."""
    defaults = SimulationParameters()
    return [name for name in parameters.__struct_fields__ if getattr(parameters, name) != getattr(defaults, name)]


# ---- the passes ------------------------------------------------------------------------------------------------------


def _fewer_faults(search: Search) -> None:
    """The guesses; then ddmin over complements: without all, without halves, quarters, ..., each one."""
    guesses, search.suspects = search.suspects, ()
    search.try_each([
        search.with_schedule(
            passes.replaced(search.best.schedule, faults=tuple(f for f in search.best.faults if f.id in guess)),
            f"with {', '.join(sorted(guess)) or 'no fault at all'}",
        )
        for guess in (frozenset(), *guesses)
    ])  # fmt: skip
    _storm_ends_with_its_faults(search)
    parts = 1
    while search.best.faults:
        faults = search.best.faults
        parts = min(parts, len(faults))
        bounds = [len(faults) * n // parts for n in range(parts + 1)]
        without = [
            search.with_schedule(
                passes.replaced(search.best.schedule, faults=faults[:begin] + faults[end:]),
                "without " + ", ".join(fault.id for fault in faults[begin:end]),
            )
            for begin, end in reversed(list(pairwise(bounds)))
        ]
        if search.try_each(without) is not None:
            parts = max(parts - 1, min(parts, 2))
        elif parts == len(faults):
            return
        else:
            parts = min(len(faults), 2 * parts)


def _storm_ends_with_its_faults(search: Search) -> None:
    """Cut the storm off after its last fault, so that later runs are faster."""
    schedule = search.best.schedule
    ends = [fault.latest_s + (END_S if fault.for_s is None else fault.for_s) for fault in schedule.faults]
    end_s = min(schedule.majority_at_s, max([schedule.calm_s, *ends]))
    search.try_each([search.with_schedule(passes.majority_at(schedule, end_s), f"a storm of {end_s:g} s")])


def _fewer_servers(search: Search) -> None:
    numbers = range(search.servers_min, search.best.schedule.servers)
    search.try_each(
        [search.with_schedule(passes.replaced(search.best.schedule, servers=n), f"{n} servers") for n in numbers]
    )


def _default_parameters(search: Search) -> None:
    """Reset all simulation parameters at once, or else one by one."""
    if search.try_one(search.with_parameters(SimulationParameters(), "default simulation parameters")):
        return
    for name in non_default(search.best.parameters):
        parameters = msgspec.structs.replace(search.best.parameters, **{name: getattr(SimulationParameters(), name)})
        search.try_one(search.with_parameters(parameters, f"the default for the simulation parameter {name}"))


def _simpler_faults(search: Search) -> None:
    """Try simpler kinds, shapes, targets and triggers, and an end for permanent faults."""
    for id_ in _ids(search):
        for simpler in (passes.kinds, passes.shapes, passes.targets, passes.ends, passes.triggers):
            search.try_each(
                [
                    search.with_schedule(simpler_schedule, description)
                    for simpler_schedule, description in simpler(search.best.schedule, id_)
                ]
            )


def _plainer_params(search: Search) -> None:
    """Parameters left out, or numbers with fewer digits."""
    for id_ in _ids(search):
        for name in passes.fault(search.best.schedule, id_).params:
            search.try_each(
                [
                    search.with_schedule(simpler_schedule, description)
                    for simpler_schedule, description in passes.params(search.best.schedule, id_, name)
                ]
            )


def _shorter_run(search: Search) -> None:
    """Less time between the faults and before the recovery phases."""
    for index, fault in enumerate(search.best.faults):
        earliest = search.best.faults[index - 1].at_s if index else search.best.schedule.calm_s
        _lower(
            search,
            search.best.faults[index].at_s,
            earliest,
            partial(passes.earlier, index),
            f"less time before {fault.id}",
        )
    schedule = search.best.schedule
    end_s = [fault.latest_s + (fault.for_s or 0) for fault in schedule.faults]
    _lower(search, schedule.majority_at_s, max([schedule.calm_s, *end_s]), passes.majority_at, "a shorter storm")
    _lower(search, search.best.schedule.calm_s, CALM_S, passes.calm, "a shorter warm-up")


def _shorter_recovery(search: Search) -> None:
    """Shorten the recovery phases. The predicate checks that a correct server still converges."""
    schedule = search.best.schedule
    _lower(search, schedule.everyone_at_s, schedule.majority_at_s, passes.everyone_at, "a shorter majority recovery")
    schedule = search.best.schedule
    _lower(search, schedule.duration_s, schedule.everyone_at_s, passes.end_at, "a shorter full recovery")


def _shorter_faults(search: Search) -> None:
    for id_ in _ids(search):
        when = passes.fault(search.best.schedule, id_).when
        if when is not None:
            _lower(
                search,
                when.within_s,
                FAULT_MIN_S,
                partial(passes.waiting, id_),
                f"{id_} has a shorter wait for its trigger",
            )
        for_s = passes.fault(search.best.schedule, id_).for_s
        if for_s is not None:
            _lower(
                search,
                for_s,
                FAULT_MIN_S,
                partial(passes.lasting, id_),
                f"{id_} is shorter",
            )


def _rounder(search: Search) -> None:
    """The same times with fewer digits, and never later."""
    for id_ in _ids(search):
        search.try_each(
            [
                search.with_schedule(simpler_schedule, description)
                for simpler_schedule, description in passes.rounder(search.best.schedule, id_)
            ]
        )


def _ids(search: Search) -> Iterator[str]:
    return iter([fault.id for fault in search.best.faults])


def _lower(
    search: Search, value: float, floor: float, make: Callable[[Schedule, float], Schedule | None], description: str
) -> None:
    """The lowest value that fails, by bisection, in numbers that are short to write."""
    low, high = min(floor, value), value
    for step in range(BISECTIONS_MAX):
        middle = low if step == 0 else passes.between(low, high)
        if middle is None or high - low < max(NEAR_S, NEAR * high):
            return
        if search.try_one(search.with_schedule(make(search.best.schedule, middle), f"{description}: {middle:g} s")):
            if middle == low:
                return
            high = middle
        else:
            low = middle
