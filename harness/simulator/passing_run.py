"""The nearest run that passes, and the first thing that went differently there.

Nearest is the same world with one fault less, the last fault before the violation first.  If every such run breaks the
promise too, it is the same schedule in the world of another seed.

What is compared is what each server does: its roles and phases, whom it votes for or follows, its starts and stops.
When it does so, and why, does not count: otherwise the first difference would be a microsecond.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import Any

import msgspec

from onethrone.checker.history import Op
from onethrone.checker.results import Violation
from onethrone.harness.report.narrative import describe_op
from onethrone.harness.results.explanation import FirstDifference
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.nemesis.schedule import SEED_MAX, Schedule

FAULTS_MAX, SEEDS_MAX = 16, 8
"""Maximum numbers of runs that are tried."""


def find(recipe: RunRecipe, ops: Sequence[Op], violation: Violation) -> tuple[RunRecipe, FirstDifference] | None:
    """The nearest run that passes, compared with the run of `recipe`, which has these ops and this violation.

    `recipe` names its schedule.  It passes if it keeps the promise that the other broke; what else it showed does not
    matter.  None: no run that was tried does.
    """
    for other, how in _nearest(recipe, ops, violation):
        passing = other.run()
        result = next(one for one in passing.verdict.results if one.name == violation.promise)
        if result.status not in ("valid", "not tested"):
            continue
        found = first_difference(ops, passing.ops, how)
        if found is not None:
            return other, found
    return None


def _nearest(recipe: RunRecipe, ops: Sequence[Op], violation: Violation) -> Iterator[tuple[RunRecipe, str]]:
    schedule = recipe.schedule
    assert schedule is not None
    faults = schedule.faults_by_part()
    began = [faults[op.value["fault"]].id for op in ops if op.process == "nemesis" and op.time <= violation.time]
    for fault_id in list(dict.fromkeys(reversed(began)))[:FAULTS_MAX]:
        yield recipe._replace(schedule=_without(schedule, fault_id)), f"without {fault_id} ({faults[fault_id].kind})"
    for step in range(1, 1 + SEEDS_MAX):
        seed = (recipe.seed + step) % (SEED_MAX + 1)
        yield recipe._replace(seed=seed), f"in the world of seed {seed}"


def _without(schedule: Schedule, fault_id: str) -> Schedule:
    return msgspec.structs.replace(schedule, faults=tuple(f for f in schedule.faults if f.id != fault_id))


def first_difference(ops: Iterable[Op], others: Iterable[Op], passing: str) -> FirstDifference | None:
    """The earliest report of a server that has no equal at its place among the same server's in the other run."""
    here, there = _by_server(ops), _by_server(others)
    found: list[tuple[int, str, Op | None, Op | None]] = []
    for server in here:
        for op, other in zip_longest(here[server], there.get(server, ())):
            if op is None or other is None or _does(op) != _does(other):
                found.append((min(one.time for one in (op, other) if one is not None), server, op, other))
                break
    if not found:
        return None
    at, server, op, other = min(found, key=lambda row: row[:2])
    return FirstDifference(
        passing,
        server,
        at,
        None if op is None else op.index,
        _words(op),
        None if other is None else other.index,
        _words(other),
    )


def _by_server(ops: Iterable[Op]) -> dict[str, list[Op]]:
    found: dict[str, list[Op]] = {}
    ending = False
    for op in ops:
        ending = ending or (op.f == "phase" and op.value["phase"] == "end")
        if ending and op.f == "stopped" and op.value.get("code") == 0:
            continue  # the teardown stops every server, which explains nothing
        if isinstance(op.process, str) and op.f in ("state", "started", "stopped"):
            found.setdefault(op.process, []).append(op)
    return found


def _does(op: Op) -> tuple[Any, ...]:
    value = op.value
    if op.f != "state":
        return op.f, value.get("how"), value.get("code")
    if value["role"] == "LOOKING":
        return "LOOKING", value["round"], value["vote"]["leader"]
    return value["role"], value["leader"], value["phase"], value["epoch"]


def _words(op: Op | None) -> str:
    return "it reports nothing more" if op is None else f"{describe_op(op)}, at {op.time / 1e9:.3f} s"
