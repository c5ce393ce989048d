"""The schedules that are most likely to break a promise again, in the least time.

A run on hosts takes up to minutes, so `harness.experiments.shrink` tries these before it searches blindly:

1.  The faults that began before the violation.  Later ones cannot have caused it.
2.  The faults that the story of the violation blames, and then the bursts that they belong to.
3.  The same for the run's first violation, from which the worst one may follow; and then the bursts of both.
4.  The last burst before each of the two, and then everything before the first.
5.  Each of these with the changes of membership before it, which decide whom its faults hit.

A *burst* here is a chain of faults that overlap.  `condensed` then removes the idle time from a schedule.

With a lease, not all time without a fault is idle.  A candidate that has stopped renewing acts alone, and looks
healthy, until its lease runs out.  So a condensed schedule keeps a little over two leases after each burst.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker import history
from onethrone.checker.results import Violation
from onethrone.checker.schema import LeaseTerms
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.explanation import explanation_of
from onethrone.harness.shrink.passes import replaced
from onethrone.nemesis.faults import CONVERGED, FAULT_TYPES, Fault
from onethrone.nemesis.schedule import Schedule

GAP_S = 1.0
"""Maximum idle time between the faults of a condensed schedule, and the least length of its recovery phases."""


class Suspects(NamedTuple):
    """What the failing run suggests.  `before` and `guesses` are sets of fault ids."""

    before: frozenset[str] | None = None
    """The faults that began before the promise broke; None if that is not known."""
    guesses: tuple[frozenset[str], ...] = ()
    """The likeliest first."""
    codes: frozenset[str] = frozenset()
    """For each broken promise, the code of its worst violation."""


def find_suspects(run: Path, verdict: Verdict, schedule: Schedule, guarantee: str) -> Suspects:
    """The suspects for a promise that the run in this folder broke.  Raises HistoryError."""
    worst = next((violation for violation in verdict.worst_first if violation.guarantee == guarantee), None)
    if worst is None:
        return Suspects()
    first, parts = verdict.violations[0], schedule.faults_by_part()
    began_ns: dict[str, int] = {}
    for op in history.read(run):
        if op.process == "nemesis" and isinstance(op.value, dict) and str(op.value.get("fault")) in parts:
            began_ns.setdefault(parts[op.value["fault"]].id, op.time)

    def before(violation: Violation) -> list[str]:
        return [fault for fault, time in began_ns.items() if time <= violation.time]

    explanations = [
        explanation_of(history.read(run), verdict, name) for name in dict.fromkeys([guarantee, first.guarantee])
    ]
    blamed = [
        frozenset(parts[part].id for part in explanation.faults if part in parts)
        for explanation in explanations
        if explanation
    ]
    named = {parts[fault["fault"]].id for fault in worst.faults if "asked" in fault and fault["fault"] in parts}
    blamed = [ids | named for ids in blamed]  # a wrong name strikes through another fault, even after its own end
    guesses = [guess for ids in blamed for guess in (ids, _with_their_bursts(schedule, ids))]
    guesses.append(_with_their_bursts(schedule, frozenset().union(*blamed)))
    guesses += [_with_their_bursts(schedule, before(violation)[-1:]) for violation in (first, worst)]
    guesses.append(frozenset(before(first)))
    guesses = [each for guess in filter(None, guesses) for each in _with_earlier_changes(schedule, guess)]
    codes = {violation.guarantee: violation.code for violation in reversed(verdict.worst_first)}
    return Suspects(frozenset(before(worst)), tuple(dict.fromkeys(filter(None, guesses))), frozenset(codes.values()))


def _with_earlier_changes(schedule: Schedule, ids: frozenset[str]) -> list[frozenset[str]]:
    """The guess, if it is possible by itself; then the guess with all changes up to its last fault."""
    faults = [fault for fault in schedule.faults if fault.id in ids]
    changes = (fault for fault in schedule.faults if FAULT_TYPES[fault.type].changes_members)
    whole = ids | {change.id for change in changes if change.at_s <= faults[-1].at_s}
    return [ids, whole] if len(schedule.only(faults).faults) == len(faults) else [whole]


def _with_their_bursts(schedule: Schedule, ids: Collection[str]) -> frozenset[str]:
    bursts = [{fault.id for fault in burst} for burst in _bursts(schedule)]
    return frozenset(fault for burst in bursts if not burst.isdisjoint(ids) for fault in burst)


def _bursts(schedule: Schedule) -> Iterator[list[Fault]]:
    def end_s(fault: Fault) -> float:
        is_instant = fault.for_s is None and FAULT_TYPES[fault.type].changes_members
        return fault.latest_s + GAP_S / 2 if is_instant else schedule.end_s(fault)

    burst: list[Fault] = []
    for fault in schedule.faults:
        if burst and fault.at_s > max(map(end_s, burst)):
            yield burst
            burst = []
        burst.append(fault)
    if burst:
        yield burst


def condensed(schedule: Schedule, lease: LeaseTerms | None = None) -> Schedule:
    """The same faults without idle time: instead, the next burst and each recovery phase wait for the cluster."""
    faults: list[Fault] = []
    gap_s = GAP_S if lease is None else 2 * (lease.duration_s + GAP_S)
    majority_s = gap_s if any(fault.for_s is None for fault in schedule.faults) else GAP_S
    warm_up_s = min(schedule.warm_up_s, gap_s)
    end_s, saved_s = warm_up_s, 0.0
    for burst in _bursts(schedule):
        idle_s = max(0.0, burst[0].at_s - saved_s - end_s - (gap_s if faults else 0.0))
        saved_s += idle_s
        moved = [replace(fault, at_s=round(fault.at_s - saved_s, 3)) for fault in burst]
        faults += [replace(moved[0], after=CONVERGED) if idle_s else moved[0], *moved[1:]]
        end_s = round(max(fault.latest_s + (fault.for_s or 0.1) for fault in moved), 3)
    shorter = replaced(
        schedule,
        faults=tuple(faults),
        warm_up_s=warm_up_s,
        majority_at_s=end_s,
        full_recovery_at_s=round(end_s + majority_s, 3),
        duration_s=round(end_s + majority_s + gap_s, 3),
        until=CONVERGED,
        limit_s=0.0,
    )
    return shorter or schedule
