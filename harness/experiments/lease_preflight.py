"""The seven fixed steps of `onethrone preflight` for candidates that compete for a lease, and what each one cost.

A step lasts from its first fault to the first fault of the next.  The steps that most often leave a candidate acting
for ever come last, since such a candidate no longer competes.  The kill follows the waiter's step as its second
handover (`nemesis.lease_storm`, rule 4).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.checker.history import ordered, read
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import Timeline
from onethrone.nemesis import lease_storm
from onethrone.nemesis.faults import CONVERGED, KINDS, Fault
from onethrone.nemesis.lease_storm import BRIEF, CALM, LONG, OUTLASTING, WAITER_CALM, Roles
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ACTING, STORE, WAITING

WAITER = "waiter"
REST = 2 * CALM
"""Leases between two faults."""


def _fault(name: str, kind: str, targets: str, leases: float, *, held: bool = False, rest: float = REST) -> Fault:
    return Fault(name, kind, rest - REST, leases, targets, after=CONVERGED, until=CONVERGED if held else "")


STEPS = {
    "stop": ("stop the leader", [_fault("stop", "stop", ACTING, BRIEF, held=True)]),
    WAITER: (
        "cut off the waiters, then stop the leader",
        [
            _fault(WAITER, "partition", WAITING, OUTLASTING),
            _fault("handover", "stop", ACTING, BRIEF, held=True, rest=WAITER_CALM),
        ],
    ),
    "kill": ("kill the leader", [_fault("kill", "kill", ACTING, BRIEF, held=True)]),
    "store": ("kill the store", [_fault("store", "kill", STORE, OUTLASTING)]),
    "pause": ("pause the leader", [_fault("pause", "pause", ACTING, OUTLASTING, held=True)]),
    "refuse": ("refuse the leader's connections briefly", [_fault("refuse", "refuse", ACTING, BRIEF)]),
    "cut": ("cut off the leader", [_fault("cut", "partition", ACTING, LONG, held=True)]),
}
"""By the id of its first fault: each step's description, and its faults.  Their lengths count in leases."""


class StepCost(NamedTuple):
    """What happened in one step."""

    verified: bool
    without_leader_ms: float
    overlap_ms: float
    remark: str


def schedule_of(steps: Collection[str], roles: Roles, lease_s: float, limits: Limits) -> Schedule:
    """The schedule of these steps."""

    def aimed(fault: Fault) -> Fault:
        targets = lease_storm.waiters(roles, limits) if fault.targets == WAITING else fault.targets
        return replace(fault, targets=targets, shape=lease_storm.cut_shape(limits) if KINDS[fault.kind].shaped else "")

    in_leases = Schedule.in_sequence(
        (aimed(fault) for name in steps for fault in STEPS[name][1]),
        servers=roles.stores + roles.candidates,
        warm_up_s=CALM,
        rest_s=REST,
        majority_recovery_s=CALM,
        full_recovery_s=CALM,
        until=CONVERGED,
        lease_time_s=1.0,
    )
    return in_leases.for_lease(lease_s)


def read_costs(folder: Path, verdict: Verdict) -> dict[str, StepCost]:
    """The cost of each step that began.  Raises HistoryError."""
    timeline = Timeline()
    for op in ordered(read(folder)):
        timeline.feed(op)
    began = {name: timeline.faults[name].since for name in STEPS if name in timeline.faults}
    violations = [violation for result in verdict.results if result.judged for violation in result.violations]
    findings = [*violations, *verdict.limits]
    costs = {}
    for (name, since), until in zip(began.items(), [*list(began.values())[1:], timeline.shutdown], strict=False):
        faults = [timeline.faults.get(fault.id) for fault in STEPS[name][1]]
        idle = [
            min(end, until) - max(start, since) for start, end in timeline.lease_leaderships.gaps(timeline.shutdown)
        ]
        during = [finding for finding in findings if since <= finding.time < until]
        costs[name] = StepCost(
            all(fault is not None and fault.outcome == "verified" for fault in faults),
            round(max([0, *idle]) / 1e6, 3),
            1000.0 * max((finding.numbers.get("overlap_s", 0) for finding in during), default=0),
            _remark(during, _overlaps_at(findings, since)),
        )
    return costs


def _overlaps_at(findings: Iterable[Violation], time: int) -> bool:
    return any(found.code == "overlap" and (found.since or 0) < time < (found.until or 0) for found in findings)


def _remark(findings: Sequence[Violation], contested: bool) -> str:
    remarks = [
        f"a limit ({finding.excuse}): use fencing tokens" if finding.excuse else f"breaks {finding.promise}"
        for finding in findings
    ]
    return "; ".join(dict.fromkeys([*remarks, *(["two were acting already"] if contested else [])]))
