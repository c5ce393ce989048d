"""Short runs of a few faults: fresh ones, and those that branch off an earlier run at one of its instants.

The model.  A run is a function of its recipe, and nothing in a recipe acts before its time.  So a recipe that changes
only what comes after an instant leads to that instant again.  From there on it differs:

    the earlier run    --- f1 ----- f2 ---|------ f3 ------
    the new one        --- f1 ----- f2 ---|f4 --- f5 -- f6 ---

1.  Faults that had started stay, and the others are dropped.  An active one may end at another time.
2.  Up to two faults begin at the very instant.  They wait for the last event before it (`when`), so they stay with
    that event when the run is shrunk.
3.  Up to two more follow, at random times or events.
4.  The random generators may be reseeded at the instant.

To simulate the first part again takes a few milliseconds, and needs neither a fork nor a copy of the world.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker.history import Op
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.clock import MS, SECOND
from onethrone.harness.simulator.guided.trace import EVENTS, Feature, Instant, Trace
from onethrone.harness.simulator.parameters import SimulationParameters, draw_parameters, simulated_kinds
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.faults import KINDS, Fault, When
from onethrone.nemesis.kinds.interface import FaultTemplate, log_uniform
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import REPORTER

FAULTS_MAX = 8
SETTLE_S = 1.0
"""Seconds that the storm continues after its last fault: servers that come back reach new features, too."""
RECOVERY_S = 0.1
"""The ensemble has nearly always converged by then.  If not, the search runs it again with longer recovery phases."""

TARGETS = ("leader", "leader", "elected", "follower", "follower", "followers", "all", "random", "majority-with-leader")
DAMAGED = "n1"
"""All faults that change data hit one server, as in a storm: the loss of a majority's data would prove nothing."""
SHAPES = ("isolate", "isolate", "split", "mute", "deaf", "link")
LENGTHS_MS = {(1, 20): 4, (300, 2_500): 5, (10_000, 14_000): 1}
"""How long faults last, with weights: a moment, about an election, or longer than the bound of `convergence`."""


class RunTimes(NamedTuple):
    """When things happened in a run, in nanoseconds of its world."""

    recipe: RunRecipe
    zero: int
    """The schedule's time 0."""
    started: dict[str, int]
    stopped: dict[str, int]
    """When each fault started and stopped, by its id."""


class BranchPoint(NamedTuple):
    """An instant at which a new run can branch off an earlier one, and the number of faults started by then."""

    times: RunTimes
    instant: Instant
    faults: int


def branch_points(recipe: RunRecipe, ops: Sequence[Op], trace: Trace) -> Iterator[tuple[Feature, BranchPoint]]:
    """The features that a run reached during its storm, while there was room for another fault."""
    zero = next((op.time for op in ops if op.f == "phase"), None)
    if zero is None:
        return
    steps = [op for op in ops if op.process == "nemesis" and op.type == "invoke"]
    started, stopped = (
        {op.value["fault"]: op.time for op in steps if op.value["step"] == s} for s in ("start", "stop")
    )
    times = RunTimes(recipe, zero, started, stopped)
    for feature, instant in trace.reached.items():
        faults = sum([time <= instant.at for time in started.values()])
        if instant.at > zero and faults < FAULTS_MAX:
            yield feature, BranchPoint(times, instant, faults)


def fresh_recipe(base: RunRecipe, rng: random.Random, kinds: tuple[str, ...] = ()) -> RunRecipe:
    """A short run with a new seed, on the ensemble of `base`."""
    seed = rng.randrange(SEED_MAX)
    parameters = draw_parameters(seed, kinds)
    faults: list[Fault] = []
    at_s = round(rng.random(), 3)
    _add(faults, at_s, None, parameters, rng)
    _add_later(faults, rng.randrange(6), at_s, parameters, rng)
    return _scheduled(base._replace(seed=seed, parameters=parameters), faults, at_s)


def mutate(point: BranchPoint, reseed: bool, rng: random.Random) -> RunRecipe:
    """A run that repeats the earlier one up to the branch point, and differs from there on."""
    times, at = point.times, point.instant.at
    recipe = times.recipe
    assert recipe.parameters is not None
    parameters = replace(recipe.parameters, branches=tuple(b for b in recipe.parameters.branches or () if b.at <= at))
    recipe = recipe._replace(parameters=parameters)
    faults = list(_started_faults(times, at, rng))
    now_s = _next_ms(at - times.zero)
    at_s, when = _trigger(point.instant, times.zero) or (now_s, None)
    for _ in range(rng.choice((0, 1, 1, 1, 2))):
        _add(faults, at_s, when, parameters, rng)
    _add_later(faults, rng.choice((0, 0, 1, 2)), now_s, parameters, rng)
    return _scheduled(recipe.branch(at, rng.randrange(SEED_MAX)) if reseed else recipe, faults, now_s)


def with_recovery(recipe: RunRecipe, recovery_s: float) -> RunRecipe:
    """The same storm, followed by two recovery phases of this length."""
    assert recipe.schedule is not None
    storm_end_s = recipe.schedule.majority_at_s
    schedule = replace(
        recipe.schedule,
        full_recovery_at_s=round(storm_end_s + recovery_s, 3),
        duration_s=round(storm_end_s + 2 * recovery_s, 3),
    )
    return recipe._replace(schedule=schedule)


def _started_faults(times: RunTimes, at: int, rng: random.Random) -> Iterator[Fault]:
    assert times.recipe.schedule is not None
    for fault in times.recipe.schedule.faults:
        started = times.started.get(fault.id, at + 1)
        if started <= at < times.stopped.get(fault.id, at + 1) and rng.random() < 0.5:
            yield replace(fault, for_s=round(_next_ms(at - started) + _length_s(rng), 3))
        elif started <= at:
            yield fault


def _trigger(instant: Instant, zero: int) -> tuple[float, When] | None:
    """When to arm a fault, and what it waits for, so that it begins at the instant; None: no event is near."""
    after = instant.after
    if after is None or after.at <= zero or instant.at - after.at > SECOND:
        return None
    # If the event came twice within a millisecond, the fault takes the first, and is early by less than that.
    at_s = min(max(0.0, _next_ms(after.before - zero)), (after.at - zero) // MS / 1000)
    within_s = round((after.at - zero) / SECOND - at_s + 0.5, 1)
    # A timer for the very nanosecond would come before the step that reaches the feature.
    after_ns = instant.at - after.at + (instant.at > after.at)
    return at_s, When(after.event, after_ms=after_ns / MS, within_s=min(within_s, 60))


def _add_later(
    faults: list[Fault], count: int, at_s: float, parameters: SimulationParameters, rng: random.Random
) -> None:
    for _ in range(count):
        at_s = round(at_s + log_uniform(rng, 1, 2_000) / 1000, 3)
        _add(
            faults, at_s, When(rng.choice(list(EVENTS)), within_s=1.5) if rng.random() < 0.5 else None, parameters, rng
        )


def _add(
    faults: list[Fault], at_s: float, when: When | None, parameters: SimulationParameters, rng: random.Random
) -> None:
    """One more fault, if there is room.  Simple kinds are more likely, since they are the most precise."""
    if len(faults) == FAULTS_MAX:
        return
    kinds = [KINDS[name] for name in parameters.kinds or simulated_kinds()]
    [kind] = rng.choices(kinds, [(1 + kind.simplicity) ** -2 for kind in kinds])
    template = rng.choice(kind.deposing + kind.others or (FaultTemplate(kind.name, ""),))
    # Which follower a fault hits depends on its id, so ids leave gaps.
    number = max([0, *(int(fault.id[1:]) for fault in faults)]) + rng.randint(1, 3)
    targets = REPORTER if when is not None and rng.random() < 0.5 else rng.choice(TARGETS)
    targets = DAMAGED if kind.alone else targets
    shape = rng.choice(SHAPES) if kind.shaped else ""
    fault = Fault(f"f{number}", kind.name, at_s, _length_s(rng), targets, shape, kind.draw(rng, template.variant), when)
    if len(kind.parts(fault, 3)) == 1:  # the search puts faults in a row by itself
        faults.append(fault)


def _length_s(rng: random.Random) -> float:
    [(low, high)] = rng.choices(list(LENGTHS_MS), list(LENGTHS_MS.values()))
    return log_uniform(rng, low, high) / 1000


def _next_ms(ns: int) -> float:
    """The first whole millisecond after this time, in seconds."""
    return (ns // MS + 1) / 1000


def _scheduled(recipe: RunRecipe, faults: list[Fault], not_before_s: float) -> RunRecipe:
    storm_end_s = round(max([not_before_s, *(fault.latest_s + (fault.for_s or 0) for fault in faults)]) + SETTLE_S, 3)
    voters, in_order = recipe.servers - recipe.settings.observers, tuple(sorted(faults, key=lambda fault: fault.at_s))
    schedule = Schedule.storm_only(in_order, servers=voters, end_s=storm_end_s, seed=recipe.seed)
    return with_recovery(recipe._replace(schedule=schedule), RECOVERY_S)
