"""Warns about the parts of a written schedule that cannot test an election among servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from onethrone.checker.live.watch import PAST_DEADLINE
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.schema import RunOp
from onethrone.harness.plan import generated_schedule
from onethrone.harness.systems.interface import Profile
from onethrone.nemesis.faults import FAULT_TYPES, resolve
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.targets import ClusterView

_CLEAN_PARTITIONS = ("isolate", "split", "halves", "shatter", FROM_STORE, FROM_PEERS)
"""The shapes that split servers into disjoint sides, with no one-way link and no server that bridges them."""


def weaknesses_of(profile: Profile, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
    """Yields a warning for each part of a written schedule that cannot test anything, such as a short fault."""
    yield from _short_phases(schedule, run)
    yield from _short_faults(schedule, profile)
    yield from _unused_ports(schedule, profile)
    yield from _lost_majority(schedule, parse_run(run))
    yield from _partial_partitions(schedule)


def _short_phases(schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
    """Yields a warning for each fixed-length recovery phase that is shorter than the failover deadline."""
    needed_s = generated_schedule.recovery_phase_s(run)
    deadline_s = round(needed_s / PAST_DEADLINE, 1)
    lengths_s = {"full recovery": schedule.duration_s - schedule.full_recovery_at_s}
    if schedule.full_recovery_at_s > schedule.majority_at_s or any(fault.for_s is None for fault in schedule.faults):
        lengths_s = {"majority recovery": schedule.full_recovery_at_s - schedule.majority_at_s} | lengths_s
    if schedule.until or "convergence" in run["unjudged"]:
        return
    for phase, length_s in lengths_s.items():
        if length_s < deadline_s:
            yield (
                f"{phase} lasts only {length_s:g} s, too short to show a missed deadline of {deadline_s:g} s; extend "
                f"it to {needed_s:.0f} s, or omit the phases from the schedule"
            )


def _short_faults(schedule: Schedule, profile: Profile) -> Iterator[str]:
    """Yields a warning if all faults are partitions or pauses that end before the system can detect them.

    Such faults are noticed only by a timeout, whereas a process that ends is noticed at once.
    """
    detection_s = profile.timing.silence_s
    is_silent = all(
        FAULT_TYPES[fault.type].effect in ("drops", "paused") and not fault.when for fault in schedule.faults
    )
    if is_silent and not any(fault.for_s is None or fault.until for fault in schedule.faults):
        longest_s = max(fault.for_s or 0.0 for fault in schedule.faults)
        if longest_s < detection_s:
            yield (
                f"no fault lasts longer than {longest_s:g} s, but {profile.title or profile.name} needs "
                f"{detection_s:g} s to detect a failure; make the faults longer, or keep them active with until = "
                '"converged"'
            )


def _unused_ports(schedule: Schedule, profile: Profile) -> Iterator[str]:
    """Yields a warning for each network fault on a port that the servers do not use to talk to each other."""
    ports = [port.number for port in profile.ports if port.peers]
    if not ports:
        return
    for fault in schedule.faults:
        if FAULT_TYPES[fault.type].shaped and (port := fault.params.get("port")) and port not in ports:
            advice = (
                "use the fault type isolate-clients"
                if port == profile.default_port
                else f"they use {', '.join(map(str, ports))}"
            )
            yield f"{fault.id} may have no effect: the servers do not talk to each other on port {port}; {advice}"


def _lost_majority(schedule: Schedule, run: RunOp) -> Iterator[str]:
    """Yields a warning if the permanent faults leave no majority of the servers running.

    It assumes that the first server leads, and that each permanent fault avoids the servers of earlier ones. It skips
    schedules with membership changes, whose majority is not known in advance, and primaries, which need no majority.
    """
    if run.replication or any(FAULT_TYPES[fault.type].changes_members for fault in schedule.faults):
        return
    members = tuple(host for host, entry in run.ensemble.items() if entry.role != "spare")
    view = ClusterView(members, leader=next(iter(run.voters)))
    permanent = [fault for fault in schedule.faults if fault.for_s is None]
    stopping = [fault for fault in permanent if FAULT_TYPES[fault.type].effect in ("down", "paused")]
    if not schedule.missing_roles(len(run.ensemble), 0):
        for fault in stopping:
            if "@" not in fault.targets:
                view = msgspec.structs.replace(view, broken=view.broken | {*resolve(fault, view, schedule.seed).hosts})
    if not run.quorums().is_quorum(run.ensemble[host].sid for host in run.voters if host not in view.broken):
        yield (
            f"the permanent faults ({', '.join(fault.id for fault in stopping)}) leave no majority, so the majority "
            "recovery phase tests nothing; give them a duration with `for`"
        )


def _partial_partitions(schedule: Schedule) -> Iterator[str]:
    """Yields a warning for each permanent network fault that lets some packets through.

    A majority counts as healthy only if every other voter is offline, or partitioned from it in both directions.
    """
    for fault in schedule.faults:
        fault_type = FAULT_TYPES[fault.type]
        is_clean = fault_type.effect == "drops" and "port" not in fault.params and fault.shape in _CLEAN_PARTITIONS
        if fault.for_s is None and fault_type.shaped and not is_clean and fault.targets != "observer":
            yield (
                f"{fault.id} is permanent and lets some packets through, so there may never be a healthy majority, "
                "and the run may be inconclusive; give the fault a duration with `for`"
            )
