"""Rewrites a history as if our measurements were exact, to see whether their imprecision hides a failure.

Some checks only look at the best case for the system: a deadline counts from the `ok` of the partition, and a fault
explains a lost leader until one deadline after the `ok` of its end. A late `ok` or a clock error can hide their
findings. So before a run passes, they are repeated with each `ok` at its `invoke`, and with no clock errors. What they
find then is not proven, and makes the run inconclusive.

    partition       invoke ........ ok
    as recorded                     |-- deadline ---|
    exact times     |-- deadline ---|
    still leading   | | | | | | | | | | | |             too late only with exact times
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from onethrone.checker import catalog
from onethrone.checker.catalog import level_of
from onethrone.checker.facts.record import HistoryRecord
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee
from onethrone.checker.model.schema import RunOp


def guarantees_to_repeat(run: RunOp) -> list[Guarantee]:
    """Returns the guarantees that only check the best case, and whose findings would fail this run."""
    guarantees = catalog.guarantees_of(run.election, run.plugins).values()
    return [guarantee for guarantee in guarantees if guarantee.checks_only_best_case and _can_fail(run, guarantee)]


def _can_fail(run: RunOp, guarantee: Guarantee) -> bool:
    is_enforced = guarantee.name not in run.unchecked
    levels = (level_of(kind.code, is_enforced, run.warning_policy, kind.causes) for kind in guarantee.violation_types)
    return "failure" in levels


def rewrite(record: HistoryRecord) -> HistoryRecord:
    """Returns a copy of a record in which the hosts confirm each step of a fault at once, and have no clock error."""
    exact = copy.copy(record)
    exact.events = list(_exact_events(record.events))
    return exact


def _exact_events(events: Iterable[Op]) -> Iterator[Op]:
    invoked_at: dict[tuple[str, str], int] = {}
    for op in events:
        if op.process != "nemesis":
            yield replace(op, time_error=None) if op.time_error else op
        elif op.type == "invoke":
            invoked_at[op.value.fault, op.value.step] = op.time
            yield op
        else:
            time = invoked_at.pop((op.value.fault, op.value.step), op.time)
            yield replace(op, time=time) if op.type == "ok" else op
