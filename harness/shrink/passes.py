"""The size of a schedule, and the simplifications that the passes of `harness.shrink.search` try.

Each simplification returns a valid schedule (`nemesis.schedule`), or None if there is none.  Kinds are ranked by
`Kind.simplicity`.  Shapes and targets are ranked by the lists below; those that are not listed come last.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from onethrone.nemesis.faults import KINDS, Fault, When
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse
from onethrone.nemesis.targets import REPORTER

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

Steps = Iterator[tuple[Schedule | None, str]]
"""Simpler schedules, the simplest first, each with a description of the change."""


def size(schedule: Schedule, parameters: int) -> tuple[int, ...]:
    """The sort key of a case with this many non-default simulation `parameters`. See `harness.shrink.search`."""
    faults = schedule.faults
    return (
        len(faults),
        schedule.servers,
        parameters,
        sum(KINDS[fault.kind].simplicity for fault in faults),
        sum(_rank(fault.shape, SIMPLE_SHAPES) for fault in faults),
        sum(_trigger(fault.when) for fault in faults),
        sum(_rank(fault.targets, SIMPLE_TARGETS) for fault in faults),
        sum(fault.for_s is None for fault in faults),
        sum(len(fault.params) for fault in faults),
        sum(_ms(fault.latest_s - fault.at_s + (fault.for_s or 0)) for fault in faults),
        _ms(schedule.duration_s),
        sum(_ms(phase_s) for phase_s, _ in schedule.phases()) + sum(_ms(fault.at_s) for fault in faults),
        sum(_digits(number) for number in _numbers(schedule)),
    )


def _rank(word: str, simple: Sequence[str]) -> int:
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


def fault(schedule: Schedule, id_: str) -> Fault:
    return next(fault for fault in schedule.faults if fault.id == id_)


def replaced(schedule: Schedule, **fields: object) -> Schedule | None:
    """The schedule with other fields; None where that makes no sense."""
    try:
        return parse(msgspec.structs.replace(schedule, **fields).to_json())
    except ScheduleError:
        return None


def _with_fault(schedule: Schedule, old: Fault, **fields: object) -> Schedule | None:
    new = msgspec.structs.replace(old, **fields)
    return replaced(schedule, faults=tuple(new if fault is old else fault for fault in schedule.faults))


# ---- simpler faults --------------------------------------------------------------------------------------------------


def kinds(schedule: Schedule, id_: str) -> Steps:
    """Simpler kinds, of those that need no parameters; a fault that had no targets or shape gets the simplest."""
    old = fault(schedule, id_)
    simpler = [kind for kind in KINDS.values() if kind.simplicity < KINDS[old.kind].simplicity]
    for kind in sorted(simpler, key=lambda kind: kind.simplicity):
        if all(param.optional for param in kind.params.values()):
            shape = (old.shape or "isolate") if kind.shaped else ""
            targets_ = old.targets or "leader"
            simpler_schedule = _with_fault(schedule, old, kind=kind.name, params={}, shape=shape, targets=targets_)
            yield simpler_schedule, f"{id_} is a {kind.name}"


def shapes(schedule: Schedule, id_: str) -> Steps:
    old = fault(schedule, id_)
    for shape in SIMPLE_SHAPES[1 : _rank(old.shape, SIMPLE_SHAPES)] if old.shape else ():
        yield _with_fault(schedule, old, shape=shape), f"{id_} has the shape {shape}"
        if not old.targets:
            yield _with_fault(schedule, old, shape=shape, targets="leader"), f"{id_} has the shape {shape}"


def targets(schedule: Schedule, id_: str) -> Steps:
    old = fault(schedule, id_)
    for word in SIMPLE_TARGETS[old.when is None : _rank(old.targets, SIMPLE_TARGETS)] if old.targets else ():
        yield _with_fault(schedule, old, targets=word), f"{id_} is aimed at {word!r}"


def triggers(schedule: Schedule, id_: str) -> Steps:
    """A time in place of an event, or a simpler trigger."""
    old = fault(schedule, id_)
    if old.when is None:
        return
    for word in ("leader", "follower") if old.targets == REPORTER else (old.targets,):
        yield _with_fault(schedule, old, when=None, targets=word), f"{id_} waits for no event"
    for field, simple in (("server", ""), ("after_ms", 0), ("nth", 1), ("nth", old.when.nth - 1)):
        if simple != getattr(old.when, field):
            when = msgspec.structs.replace(old.when, **{field: simple})
            yield (
                _with_fault(schedule, old, when=when),
                f"{id_} has a trigger {f'with {field} {simple}' if simple else f'without {field}'}",
            )


def ends(schedule: Schedule, id_: str) -> Steps:
    """Give a permanent fault an end."""
    old = fault(schedule, id_)
    if old.for_s is None and schedule.majority_at_s > old.at_s:
        for_s = round(schedule.majority_at_s - old.at_s, 3)
        yield _with_fault(schedule, old, for_s=for_s), f"{id_} is over when the storm is"


def params(schedule: Schedule, id_: str, name: str) -> Steps:
    """Without the parameter, or, for a number, with one digit or two."""
    old = fault(schedule, id_)
    value = old.params.get(name)
    yield (
        _with_fault(schedule, old, params={n: v for n, v in old.params.items() if n != name}),
        f"{id_} has no {name}",
    )
    if isinstance(value, int | float):
        for digits in (1, 2):
            rounded = type(value)(float(f"{value:.{digits}g}"))
            yield _with_fault(schedule, old, params={**old.params, name: rounded}), f"{id_} has {name} {rounded:g}"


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
    names = ("majority_at_s", "everyone_at_s", "duration_s")
    return replaced(schedule, **{name: round(getattr(schedule, name) - shift_s, 3) for name in names})


def everyone_at(schedule: Schedule, at_s: float) -> Schedule | None:
    shift_s = schedule.everyone_at_s - at_s
    return replaced(schedule, everyone_at_s=at_s, duration_s=round(schedule.duration_s - shift_s, 3))


def end_at(schedule: Schedule, at_s: float) -> Schedule | None:
    return replaced(schedule, duration_s=at_s)


def calm(schedule: Schedule, calm_s: float) -> Schedule | None:
    return replaced(schedule, calm_s=calm_s)


def lasting(id_: str, schedule: Schedule, for_s: float) -> Schedule | None:
    return _with_fault(schedule, fault(schedule, id_), for_s=for_s)


def waiting(id_: str, schedule: Schedule, within_s: float) -> Schedule | None:
    old = fault(schedule, id_)
    assert old.when is not None
    return _with_fault(schedule, old, when=msgspec.structs.replace(old.when, within_s=within_s))


def rounder(schedule: Schedule, id_: str) -> Steps:
    """The fault's start with fewer decimals, and not later."""
    old = fault(schedule, id_)
    for decimals in (0, 1, 2):
        scale = 10**decimals
        at_s = int(old.at_s * scale) / scale
        yield _with_fault(schedule, old, at_s=at_s), f"{id_} starts at {at_s:g} s"


def between(low: float, high: float) -> float | None:
    """A number about midway between the two, with as few digits as there can be; None: they are next to each other."""
    middle = (low + high) / 2
    for decimals in range(4):
        rounded = round(middle, decimals)
        if low < rounded < high and abs(rounded - middle) <= (high - low) / 4:
            return rounded
    return None
