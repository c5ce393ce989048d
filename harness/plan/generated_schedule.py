"""The schedule of a run, drawn from its seed: on hosts and in the simulator it is drawn in the same way."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

from onethrone.checker import schema, synonyms
from onethrone.checker.facts.dns import allowance_ns
from onethrone.checker.watch import longest_clock_ns
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.interface import Profile, Timing
from onethrone.nemesis import dns_rounds, generator
from onethrone.nemesis.fault_types.backends import POWER
from onethrone.nemesis.fault_types.dns import ANSWERS
from onethrone.nemesis.faults import DefaultUse, default_fault_types
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import SETTLE_S, Context, Primary
from onethrone.nemesis.timeline import timed


def context(run: Mapping[str, Any], timing: Timing, fault_types: Collection[str]) -> Context:
    """What a storm of these kinds knows of a run whose op `run` has this value."""
    run_op = msgspec.convert(run, schema.RunOp)
    coordinators, replication = run_op.coordinators, run_op.replication
    are_members = not run_op.ensemble.keys().isdisjoint(coordinators)
    return Context(
        servers=len(run_op.voters),
        primary=Primary(len(coordinators), are_members, replication.agent) if replication else None,
        fault_types=fault_types,
        detect_s=timing.detect_s,
        settle_s=SETTLE_S + timing.typical_boot_s,
        recovery_s=recovery_phase_s(run),
        snapshot_writes=timing.snapshot_writes,
    )


def generate(
    run: Mapping[str, Any],
    cluster: Context,
    duration_s: float,
    *,
    chosen: Sequence[str] = (),
    chosen_fault_types: Collection[str] = (),
    isolate_leader: bool | None = None,
) -> Schedule:
    """The schedule for a run whose op `run` has this value. See `nemesis.generator.generate`. Raises ScheduleError."""
    run_op = msgspec.convert(run, schema.RunOp)
    tolerated = run_op.quorums().tolerated_failures()
    if run_op.groups is not None:
        tolerated = min(tolerated, 1)  # any three servers may come to form a group, and it has to recover too
    if not chosen_fault_types and (answers := dns_rounds.affordable(allowances_s(run_op), duration_s)):
        cluster = cluster._replace(answers=answers)
    return generator.generate(
        run["seed"],
        cluster,
        duration_s,
        chosen=chosen,
        chosen_fault_types=chosen_fault_types,
        tolerated_failures=tolerated,
        isolate_leader=isolate_leader,
    )


def allowances_s(run: schema.RunOp) -> dict[str, float]:
    """By answer, how long a wrong name may outlast its fault in this run."""
    lookups = [msgspec.convert({"answer": answer}, schema.Lookups) for answer in ANSWERS]
    return {each.answer: allowance_ns(each, run.lookup_times) / 1e9 for each in lookups}


def usual_fault_types(profile: Profile, has_spares: bool = False, capabilities: Collection[str] = ()) -> list[str]:
    """The kinds that are drawn on hosts against this system if none are asked for.

    Hosts that can really lose their power would, and take minutes to boot.  The user has to ask for that.
    Likewise for wrong names beside a primary: its deciders look names up too, and no bound allows for that.
    """
    if profile.lease:
        return default_fault_types(DefaultUse.STORES | DefaultUse.CANDIDATES)
    usual = DefaultUse.SERVERS | DefaultUse.SPARES if has_spares else DefaultUse.SERVERS
    has_power_cuts = profile.features.survives_power_cut and POWER.name not in capabilities
    fault_types = default_fault_types(usual | DefaultUse.DURABLE if has_power_cuts else usual)
    return [
        fault_type
        for fault_type in fault_types
        if not (profile.replication and fault_type in dns_rounds.DNS_FAULT_TYPES)
    ]


def recovery_phase_s(run: Mapping[str, Any]) -> float:
    """How long a recovery phase may take: a third longer than the claimed bounds, or it could prove nothing.

    A fast run sets aside time only for its fast bounds.  If it misses one, it takes longer.
    """
    return round(longest_clock_ns(msgspec.convert(run, schema.RunOp).at_fast_deadlines()) / 1e9, 3)


def by_times(schedule: Schedule, where: str) -> Schedule:
    """The schedule for `--repeat times`.  Raises UsageError if no run has recorded how long its conditions took."""
    if not schedule.waited_s and any(fault.after or fault.until for fault in schedule.faults):
        raise UsageError(
            "this schedule waits for recovery, but has no recorded wait times to repeat",
            where=where,
            remedy=Message("Pass the folder of a run that used this schedule, or remove ", Option("repeat"), " times."),
        )
    return timed(schedule)


def check_events(schedule: Schedule, events: Collection[str], where: str) -> None:
    """Whether the system has every event that a fault waits for.  Raises UsageError."""
    for fault in schedule.faults:
        if fault.when is not None and synonyms.resolve(fault.when.event, events) not in events:
            raise UsageError(
                f"{fault.id}: when.event: the system has no event {fault.when.event!r}",
                where=where,
                remedy=f"Choose from: {', '.join(events)}."
                if events
                else "This system defines no events that can trigger a fault.",
            )
