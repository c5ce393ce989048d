"""The passes that shrink a case, and the simplifications of a schedule that they try.

A pass offers candidates to the `Search`, which accepts the first one that is smaller and still fails.  Each
simplification returns a valid schedule (`nemesis.schedule`), or None if there is none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise

import msgspec

from onethrone.harness.shrink.search import SIMPLE_SHAPES, SIMPLE_TARGETS, Search, non_default, rank
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.faults import FAULT_TYPES, Fault
from onethrone.nemesis.membership_validation import impossible, voters_to_keep
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.targets import REPORTER
from onethrone.nemesis.timeline import timed

FAULT_MIN_S = 0.05
WARM_UP_S = 1.0
END_S = 2.0
"""The initial length of a permanent fault when it is given an end."""
BISECTIONS_MAX = 6
NEAR_S, NEAR = 0.05, 0.15
"""Bisection stops within this many seconds, or this share, of a time that is known to be too short."""

Pass = Callable[[Search], None]
Steps = Iterator[tuple[Schedule | None, str]]
"""Simpler schedules, the simplest first, each with a description of the change."""


def fault_by_id(schedule: Schedule, id_: str) -> Fault:
    return next(fault for fault in schedule.faults if fault.id == id_)


def replaced(schedule: Schedule, **fields: object) -> Schedule | None:
    """The schedule with other fields, and without the waits that a run recorded; None if the result is not valid."""
    try:
        new = parse(msgspec.structs.replace(schedule, waited_s={}, **fields).to_json())
    except ScheduleError:
        return None
    if not any(FAULT_TYPES[fault.type].changes_members for fault in schedule.faults):
        return new
    lost = impossible(new.faults, new.servers, voters_min=voters_to_keep(schedule.faults, schedule.servers))
    return None if lost.keys() - impossible(schedule.faults, schedule.servers).keys() else new


def _with_fault(schedule: Schedule, old: Fault, **fields: object) -> Schedule | None:
    new = msgspec.structs.replace(old, **fields)
    return replaced(schedule, faults=tuple(new if fault is old else fault for fault in schedule.faults))


# ---- the passes ------------------------------------------------------------------------------------------------------


def choose(*, shorten_recovery: bool = False, recovery_s: float = 0.0) -> list[Pass]:
    """The passes for `Search.run` in the simulator, in order.

    Args:
        shorten_recovery: Whether the recovery phases may be shortened, too.
        recovery_s: The length of a recovery phase in which a correct server is sure to converge.
    """
    first = [fewer_faults, fewer_servers, _default_parameters, simpler_faults, plainer_params, _shorter_run]
    last = [*([_shorter_recovery] if shorten_recovery else []), _shorter_faults, _rounder]
    return [partial(_fixed_times, recovery_s), *first, *last]


def _fixed_times(recovery_s: float, search: Search) -> None:
    """Replace conditions with the times that they took, so that the other passes change one thing at a time.

    The recovery phases get their full length if the failure allows it: a smaller case may need longer to recover.
    """
    fixed = timed(search.best.schedule)
    full_recovery_at_s = round(max(fixed.full_recovery_at_s, fixed.majority_at_s + recovery_s), 3)
    duration_s = round(full_recovery_at_s + max(fixed.duration_s - fixed.full_recovery_at_s, recovery_s), 3)
    description = "replaced waits with fixed times"
    search.try_each([
        search.with_schedule(
            replaced(fixed, until="", full_recovery_at_s=full_recovery_at_s, duration_s=duration_s), description
        ),
        search.with_schedule(replaced(fixed, until=""), description),
        search.with_schedule(replaced(fixed), "replaced the faults' waits with fixed times"),
    ])  # fmt: skip


def fewer_faults(search: Search) -> None:
    """Try the suspects. Then run ddmin over complements: drop all faults, halves, quarters, and so on."""
    guesses, search.suspects = search.suspects, ()
    search.try_each([
        search.with_schedule(
            replaced(search.best.schedule.only(fault for fault in search.best.faults if fault.id in guess)),
            f"kept {', '.join(sorted(guess)) or 'no faults'}",
        )
        for guess in (frozenset(), *guesses)
    ])  # fmt: skip
    _end_fault_phase_after_last_fault(search)
    parts = 1
    while search.best.faults:
        faults = search.best.faults
        parts = min(parts, len(faults))
        bounds = [len(faults) * n // parts for n in range(parts + 1)]
        without = [
            search.with_schedule(
                replaced(search.best.schedule.only(faults[:begin] + faults[end:])),
                "removed " + ", ".join(fault.id for fault in faults[begin:end]),
            )
            for begin, end in reversed(list(pairwise(bounds)))
        ]
        if search.try_each(without) is not None:
            parts = max(parts - 1, min(parts, 2))
        elif parts == len(faults):
            return
        else:
            parts = min(len(faults), 2 * parts)


def _end_fault_phase_after_last_fault(search: Search) -> None:
    """Cut the storm off after its last fault, so that later runs are faster."""
    schedule = search.best.schedule
    ends = [fault.latest_s + (END_S if fault.for_s is None else fault.for_s) for fault in schedule.faults]
    end_s = min(schedule.majority_at_s, max([schedule.warm_up_s, *ends]))
    search.try_each([search.with_schedule(majority_at(schedule, end_s), f"ended the fault phase at {end_s:g} s")])


def fewer_servers(search: Search) -> None:
    """Fewer servers, as long as every host that a fault names is among them."""
    schedule = search.best.schedule
    names = [f"n{number}" for number in range(1, schedule.servers)]
    numbers = [n for n in range(search.servers_min, schedule.servers) if not schedule.unknown_hosts(names[:n])]
    search.try_each(
        [search.with_schedule(replaced(schedule, servers=n), f"reduced the cluster to {n} servers") for n in numbers]
    )


def no_holds(search: Search) -> None:
    """End each fault at its time, without waiting for the cluster.  On hosts, such a wait may take a whole bound."""
    faults = tuple(msgspec.structs.replace(fault, until="") for fault in search.best.faults)
    search.try_one(
        search.with_schedule(
            replaced(search.best.schedule, faults=faults), "faults no longer wait for the cluster to recover"
        )
    )


def _default_parameters(search: Search) -> None:
    """Reset all simulation parameters at once, or else one by one."""
    if search.try_one(
        search.with_parameters(SimulationParameters(), "reset all simulation parameters to their defaults")
    ):
        return
    for name in non_default(search.best.parameters):
        parameters = msgspec.structs.replace(search.best.parameters, **{name: getattr(SimulationParameters(), name)})
        search.try_one(search.with_parameters(parameters, f"reset the simulation parameter {name} to its default"))


def simpler_faults(search: Search) -> None:
    """Try simpler kinds, shapes, targets and triggers, and an end for permanent faults."""
    for id_ in _ids(search):
        for simpler in (fault_types, shapes, targets, ends, triggers):
            _try_steps(search, simpler(search.best.schedule, id_))


def plainer_params(search: Search) -> None:
    """Parameters left out, or numbers with fewer digits."""
    for id_ in _ids(search):
        for name in fault_by_id(search.best.schedule, id_).params:
            _try_steps(search, params(search.best.schedule, id_, name))


def _shorter_run(search: Search) -> None:
    """Less time between the faults and before the recovery phases."""
    for index, fault in enumerate(search.best.faults):
        earliest = search.best.faults[index - 1].at_s if index else search.best.schedule.warm_up_s
        _lower(
            search,
            search.best.faults[index].at_s,
            earliest,
            partial(earlier, index),
            f"moved {fault.id} earlier",
        )
    schedule = search.best.schedule
    end_s = [fault.latest_s + (fault.for_s or 0) for fault in schedule.faults]
    _lower(search, schedule.majority_at_s, max([schedule.warm_up_s, *end_s]), majority_at, "shortened the fault phase")
    _lower(search, search.best.schedule.warm_up_s, WARM_UP_S, warm_up, "shortened the warm-up")


def _shorter_recovery(search: Search) -> None:
    """Shorten the recovery phases. The predicate checks that a correct server still converges."""
    schedule = search.best.schedule
    _lower(
        search,
        schedule.full_recovery_at_s,
        schedule.majority_at_s,
        full_recovery_at,
        "shortened the majority recovery phase",
    )
    schedule = search.best.schedule
    _lower(search, schedule.duration_s, schedule.full_recovery_at_s, end_at, "shortened the full recovery phase")


def _shorter_faults(search: Search) -> None:
    for id_ in _ids(search):
        when = fault_by_id(search.best.schedule, id_).when
        if when is not None:
            _lower(
                search,
                when.within_s,
                FAULT_MIN_S,
                partial(waiting, id_),
                f"shortened the time that {id_} waits for its trigger",
            )
        for_s = fault_by_id(search.best.schedule, id_).for_s
        if for_s is not None:
            _lower(
                search,
                for_s,
                FAULT_MIN_S,
                partial(lasting, id_),
                f"shortened {id_}",
            )


def _rounder(search: Search) -> None:
    """The same times with fewer digits, and never later."""
    for id_ in _ids(search):
        _try_steps(search, rounder(search.best.schedule, id_))


def _try_steps(search: Search, steps: Steps) -> None:
    search.try_each([search.with_schedule(schedule, description) for schedule, description in steps])


def _ids(search: Search) -> list[str]:
    return [fault.id for fault in search.best.faults]


def _lower(
    search: Search, value: float, floor: float, make: Callable[[Schedule, float], Schedule | None], description: str
) -> None:
    """The lowest value that fails, by bisection, in numbers that are short to write."""
    low, high = min(floor, value), value
    for step in range(BISECTIONS_MAX):
        middle = low if step == 0 else between(low, high)
        if middle is None or high - low < max(NEAR_S, NEAR * high):
            return
        if search.try_one(search.with_schedule(make(search.best.schedule, middle), f"{description}: {middle:g} s")):
            if middle == low:
                return
            high = middle
        else:
            low = middle


# ---- simpler faults --------------------------------------------------------------------------------------------------


def fault_types(schedule: Schedule, id_: str) -> Steps:
    """Simpler kinds, of those that need no parameters; a fault that had no targets or shape gets the simplest."""
    old = fault_by_id(schedule, id_)
    simpler = [
        fault_type for fault_type in FAULT_TYPES.values() if fault_type.simplicity < FAULT_TYPES[old.type].simplicity
    ]
    for fault_type in (
        () if FAULT_TYPES[old.type].changes_members else sorted(simpler, key=lambda fault_type: fault_type.simplicity)
    ):
        if all(param.optional for param in fault_type.params.values()):
            shape = (old.shape or "isolate") if fault_type.shaped else ""
            targets_ = old.targets or "leader"
            simpler_schedule = _with_fault(
                schedule, old, type=fault_type.name, params={}, shape=shape, targets=targets_
            )
            yield simpler_schedule, f"changed the type of {id_} to {fault_type.name}"


def shapes(schedule: Schedule, id_: str) -> Steps:
    old = fault_by_id(schedule, id_)
    for shape in SIMPLE_SHAPES[1 : rank(old.shape, SIMPLE_SHAPES)] if old.shape else ():
        yield _with_fault(schedule, old, shape=shape), f"changed the shape of {id_} to {shape}"
        if not old.targets:
            yield _with_fault(schedule, old, shape=shape, targets="leader"), f"changed the shape of {id_} to {shape}"


def targets(schedule: Schedule, id_: str) -> Steps:
    old = fault_by_id(schedule, id_)
    for word in SIMPLE_TARGETS[old.when is None : rank(old.targets, SIMPLE_TARGETS)] if old.targets else ():
        yield _with_fault(schedule, old, targets=word), f"changed the target of {id_} to {word!r}"


def triggers(schedule: Schedule, id_: str) -> Steps:
    """A time in place of an event, or a simpler trigger."""
    old = fault_by_id(schedule, id_)
    if old.when is None:
        return
    for word in ("leader", "follower") if old.targets == REPORTER else (old.targets,):
        yield _with_fault(schedule, old, when=None, targets=word), f"removed the trigger of {id_}"
    for field, simple in (("server", ""), ("after_ms", 0), ("nth", 1), ("nth", old.when.nth - 1)):
        if simple != getattr(old.when, field):
            when = msgspec.structs.replace(old.when, **{field: simple})
            yield (
                _with_fault(schedule, old, when=when),
                f"simplified the trigger of {id_}: {f'{field} = {simple}' if simple else f'removed {field}'}",
            )


def ends(schedule: Schedule, id_: str) -> Steps:
    """Give a permanent fault an end."""
    old = fault_by_id(schedule, id_)
    if old.for_s is None and not FAULT_TYPES[old.type].changes_members and schedule.majority_at_s > old.at_s:
        for_s = round(schedule.majority_at_s - old.at_s, 3)
        yield _with_fault(schedule, old, for_s=for_s), f"{id_} now ends with the fault phase"


def params(schedule: Schedule, id_: str, name: str) -> Steps:
    """Without the parameter, or, for a number, with one digit or two."""
    old = fault_by_id(schedule, id_)
    value = old.params.get(name)
    yield (
        _with_fault(schedule, old, params={n: v for n, v in old.params.items() if n != name}),
        f"removed {name} from {id_}",
    )
    if isinstance(value, int | float) and not FAULT_TYPES[old.type].params[name].whole:
        for digits in (1, 2):
            rounded = type(value)(float(f"{value:.{digits}g}"))
            yield (
                _with_fault(schedule, old, params={**old.params, name: rounded}),
                f"rounded {name} of {id_} to {rounded:g}",
            )


# ---- lower numbers ---------------------------------------------------------------------------------------------------


def earlier(index: int, schedule: Schedule, at_s: float) -> Schedule | None:
    """Move the fault at `index`, all later ones and the recovery phases forward by the same time."""
    shift_s = schedule.faults[index].at_s - at_s
    faults = tuple(
        msgspec.structs.replace(fault, at_s=round(fault.at_s - shift_s, 3)) if n >= index else fault
        for n, fault in enumerate(schedule.faults)
    )
    moved = msgspec.structs.replace(schedule, faults=faults)
    return majority_at(moved, schedule.majority_at_s - shift_s) or replaced(moved)


def majority_at(schedule: Schedule, at_s: float) -> Schedule | None:
    """Start the recovery phases at this time, without changing their length."""
    shift_s = schedule.majority_at_s - at_s
    names = ("majority_at_s", "full_recovery_at_s", "duration_s")
    return replaced(schedule, **{name: round(getattr(schedule, name) - shift_s, 3) for name in names})


def full_recovery_at(schedule: Schedule, at_s: float) -> Schedule | None:
    shift_s = schedule.full_recovery_at_s - at_s
    return replaced(schedule, full_recovery_at_s=at_s, duration_s=round(schedule.duration_s - shift_s, 3))


def end_at(schedule: Schedule, at_s: float) -> Schedule | None:
    return replaced(schedule, duration_s=at_s)


def warm_up(schedule: Schedule, warm_up_s: float) -> Schedule | None:
    return replaced(schedule, warm_up_s=warm_up_s)


def lasting(id_: str, schedule: Schedule, for_s: float) -> Schedule | None:
    return _with_fault(schedule, fault_by_id(schedule, id_), for_s=for_s)


def waiting(id_: str, schedule: Schedule, within_s: float) -> Schedule | None:
    old = fault_by_id(schedule, id_)
    assert old.when is not None
    return _with_fault(schedule, old, when=msgspec.structs.replace(old.when, within_s=within_s))


def rounder(schedule: Schedule, id_: str) -> Steps:
    """The fault's start with fewer decimals, and not later."""
    old = fault_by_id(schedule, id_)
    for decimals in (0, 1, 2):
        scale = 10**decimals
        at_s = int(old.at_s * scale) / scale
        yield _with_fault(schedule, old, at_s=at_s), f"rounded the start of {id_} to {at_s:g} s"


def between(low: float, high: float) -> float | None:
    """A number about midway between the two, with as few digits as there can be; None: they are next to each other."""
    middle = (low + high) / 2
    for decimals in range(4):
        rounded = round(middle, decimals)
        if low < rounded < high and abs(rounded - middle) <= (high - low) / 4:
            return rounded
    return None
