"""Guesses which subsets of a schedule's faults are most likely to reproduce a violation in the least time.

A run on hosts can take minutes, so `harness.reproduce.shrink_on_hosts.runner` tries these before its blind search:

1.  The faults that began before the violation. Later faults cannot have caused it.
2.  The faults that the violation's explanation blames, and then the bursts that they belong to.
3.  The same for the run's first violation, which may have led to the worst one, and then the bursts of both.
4.  The last burst before each of the two violations, and then all faults before the first violation.
5.  Each of these together with the membership changes before it, which determine the servers that its faults hit.

Each guess is first tried with the earlier faults whose damage may last (`FaultType.has_lasting_damage`).

A *burst* is a chain of overlapping faults. `condensed` then removes the idle time from a schedule.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker import history
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.harness.reproduce.shrink.passes import replaced
from onethrone.harness.runs.series import goals
from onethrone.nemesis.faults import CONVERGED, FAULT_TYPES, FaultSpec
from onethrone.nemesis.schedule import Schedule

GAP_S = 1.0
"""The maximum idle time between the faults of a condensed schedule, and the minimum length of a recovery phase."""


class Suspects(NamedTuple):
    """The likely causes of a violation in the failing run. `before` and `guesses` are sets of fault ids."""

    before: frozenset[str] | None = None
    """The faults that began before the violation, or None if that is not known."""
    guesses: tuple[frozenset[str], ...] = ()
    """Subsets of the faults that may be enough to cause the violation, the likeliest first."""
    codes: frozenset[str] = frozenset()
    """The code of the worst violation of each violated guarantee."""
    required_codes: frozenset[str] = frozenset()
    """The codes that a smaller case must keep, whatever the kind of election (`goals.codes_of_services`)."""


def find_suspects(run: Path, verdict: Verdict, schedule: Schedule, guarantee: str) -> Suspects:
    """Guesses which faults caused the violation of `guarantee` in the run folder `run`. Raises HistoryError."""
    worst = goals.worst_finding(verdict, guarantee)
    if worst is None:
        return Suspects()
    first = worst if goals.warning_code(guarantee) else verdict.violations[0]
    first_goal = guarantee if first is worst else first.guarantee
    parts = schedule.faults_by_part()
    began_ns: dict[str, int] = {}
    for op in history.read(run):
        if op.process == "nemesis" and isinstance(op.value, dict) and str(op.value.get("fault")) in parts:
            began_ns.setdefault(parts[op.value["fault"]].id, op.time)

    def before(violation: ViolationRecord) -> list[str]:
        return [fault for fault, time in began_ns.items() if time <= violation.time]

    explanations = [goals.explain(run, verdict, goal) for goal in dict.fromkeys([guarantee, first_goal])]
    blamed = [
        frozenset(parts[part].id for part in explanation.faults if part in parts)
        for explanation in explanations
        if explanation
    ]
    named = {parts[fault["fault"]].id for fault in worst.faults if "asked" in fault and fault["fault"] in parts}
    # A DNS fault does its harm in combination with another fault, even after it has ended.
    blamed = [ids | named for ids in blamed]
    guesses = [guess for ids in blamed for guess in (ids, _with_their_bursts(schedule, ids))]
    guesses.append(_with_their_bursts(schedule, frozenset().union(*blamed)))
    guesses += [_with_their_bursts(schedule, before(violation)[-1:]) for violation in (first, worst)]
    guesses.append(frozenset(before(first)))
    guesses = [variant for guess in filter(None, guesses) for variant in _with_earlier_changes(schedule, guess)]
    guesses = [variant for guess in guesses for variant in (with_lasting_faults(schedule, guess), guess)]
    codes = {violation.guarantee: violation.code for violation in reversed(verdict.worst_first)}
    return Suspects(
        frozenset(before(worst)),
        tuple(dict.fromkeys(filter(None, guesses))),
        frozenset(codes.values()),
        goals.codes_of_services(verdict),
    )


def _with_earlier_changes(schedule: Schedule, ids: frozenset[str]) -> list[frozenset[str]]:
    """Returns the variants of a guess to try: `ids` alone, then with all earlier membership changes.

    The first variant is left out if its faults cannot run without those changes.
    """
    faults = [fault for fault in schedule.faults if fault.id in ids]
    changes = (fault for fault in schedule.faults if FAULT_TYPES[fault.type].changes_members)
    whole = ids | {change.id for change in changes if change.at_s <= faults[-1].at_s}
    return [ids, whole] if len(schedule.only(faults).faults) == len(faults) else [whole]


def with_lasting_faults(schedule: Schedule, ids: frozenset[str]) -> frozenset[str]:
    """Returns the ids of these faults, and of all faults with lasting damage before the last of them."""
    lasting = [fault for fault in schedule.faults if FAULT_TYPES[fault.type].has_lasting_damage]
    last_s = max(fault.at_s for fault in schedule.faults if fault.id in ids)
    return ids | {fault.id for fault in lasting if fault.at_s <= last_s}


def _with_their_bursts(schedule: Schedule, ids: Collection[str]) -> frozenset[str]:
    """Returns the ids of these faults and of all other faults in the same chains of overlapping faults."""
    chains = [{fault.id for fault in burst} for burst in bursts(schedule)]
    return frozenset(fault for burst in chains if not burst.isdisjoint(ids) for fault in burst)


def bursts(schedule: Schedule) -> Iterator[list[FaultSpec]]:
    """Yields the schedule's faults in groups, each of which is a chain of faults that overlap in time."""

    def end_s(fault: FaultSpec) -> float:
        is_instant = fault.for_s is None and FAULT_TYPES[fault.type].changes_members
        return fault.latest_s + GAP_S / 2 if is_instant else schedule.end_s(fault)

    burst: list[FaultSpec] = []
    for fault in schedule.faults:
        if burst and fault.at_s > max(map(end_s, burst)):
            yield burst
            burst = []
        burst.append(fault)
    if burst:
        yield burst


def condensed(schedule: Schedule, time_unit_s: float = 0.0) -> Schedule:
    """Returns the schedule without its idle time. Later bursts and the recovery phases wait for the cluster instead.

    Returns the schedule unchanged if the condensed one would be invalid.

    `time_unit_s` is `ScheduleRules.time_unit_s`. A fault's effect may show only that much later, so a little over two
    units remain after each burst.
    """
    faults: list[FaultSpec] = []
    gap_s = 2 * (time_unit_s + GAP_S) if time_unit_s else GAP_S
    majority_s = gap_s if any(fault.for_s is None for fault in schedule.faults) else GAP_S
    warm_up_s = min(schedule.warm_up_s, gap_s)
    end_s, saved_s = warm_up_s, 0.0
    for burst in bursts(schedule):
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
