"""Generates a run's fault schedule from its seed, in the same way for hosts and for the simulator."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

from onethrone.checker.facts.dns import allowance_ns
from onethrone.checker.live.watch import longest_clock_ns
from onethrone.checker.model import schema
from onethrone.checker.model.extensions import parse_run
from onethrone.checker.model.replication import Replication
from onethrone.checker.text import synonyms
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.interface import Profile, Timing
from onethrone.nemesis import dns_rounds, generator
from onethrone.nemesis.fault_types.backends import POWER
from onethrone.nemesis.fault_types.dns import ANSWERS
from onethrone.nemesis.faults import DefaultUse, default_fault_types
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.schedule_cursor import timed
from onethrone.nemesis.script import SETTLE_S, Context, Primary


def context(run: Mapping[str, Any], timing: Timing, fault_types: Collection[str]) -> Context:
    """Returns the facts about the cluster that the schedule generator needs. `run` is the value of the `run` op."""
    run_op = parse_run(run)
    coordinators, replication = run_op.coordinators, run_op.replication
    are_members = not run_op.ensemble.keys().isdisjoint(coordinators)
    return Context(
        servers=len(run_op.voters),
        primary=primary_of(replication, run_op.without_data, len(coordinators), are_members) if replication else None,
        fault_types=fault_types,
        detect_s=timing.detect_s,
        settle_s=SETTLE_S + timing.typical_boot_s,
        recovery_s=recovery_phase_s(run),
        snapshot_writes=timing.snapshot_writes,
    )


def primary_of(
    replication: Replication, witnesses: Collection[str], coordinators: int = 0, are_members: bool = False
) -> Primary:
    """Converts a system's replication settings to the `Primary` description that the schedule generator uses.

    `coordinators` is the number of DCS servers or Sentinels, and `are_members` says that they run on the database's own
    hosts. The `witnesses` are left out of the list of replicas that cannot be promoted.
    """
    # An agent needs `settle_s` to drop a synchronous standby, after which only strict mode still blocks commits.
    wait_s = replication.settle_s if replication.synchronous else replication.write_grace_s
    return Primary(
        coordinators,
        are_members,
        replication.agent,
        ineligible=tuple(host for host in replication.ineligible if host not in witnesses),
        needs_replicas_s=wait_s if replication.replicas_required else None,
        is_synchronous=replication.synchronous,
        skips_sync=bool(replication.sync_setting and replication.replicas_required),
    )


def generate(
    run: Mapping[str, Any],
    cluster: Context,
    duration_s: float,
    *,
    chosen: Sequence[str] = (),
    chosen_fault_types: Collection[str] = (),
    isolate_leader: bool | None = None,
    only_opening: bool = False,
) -> Schedule:
    """Generates a random schedule of `duration_s` seconds. `run` is the value of the history's `run` op.

    See `nemesis.generator.generate` for the other arguments. Raises ScheduleError.
    """
    run_op = parse_run(run)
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
        only_opening=only_opening,
    )


def allowances_s(run: schema.RunOp) -> dict[str, float]:
    """Maps each kind of faulty DNS answer to the seconds for which its effect may outlast the fault in this run."""
    lookups = [msgspec.convert({"answer": answer}, schema.Lookups) for answer in ANSWERS]
    return {lookup.answer: allowance_ns(lookup, run.lookup_times) / 1e9 for lookup in lookups}


def usual_fault_types(
    profile: Profile,
    has_spares: bool = False,
    capabilities: Collection[str] = (),
    plugins: Collection[str] = (),
    in_campaign: bool = False,
) -> list[str]:
    """Returns the fault types to inject into this system on hosts if the user chooses none.

    Power cuts are left out if the hosts can really be powered off, because they would take minutes to boot. DNS faults
    are left out for a primary with replicas, because its coordinators also look up names and no deadline allows for
    that. Step-downs are left out if they lose writes by design, because that would hide what the other faults lose.
    Port partitions are left out unless the servers use several ports, because they would only repeat `partition`.
    """
    usual = DefaultUse.SERVERS | DefaultUse.SPARES if has_spares else DefaultUse.SERVERS
    if profile.features.survives_power_cut and POWER.name not in capabilities:
        usual |= DefaultUse.DURABLE
    if in_campaign:
        usual |= DefaultUse.CAMPAIGNS
    fault_types = default_fault_types(usual, plugins)
    peer_ports = [port for port in profile.ports if port.peers]
    return [
        fault_type
        for fault_type in fault_types
        if not (profile.replication and fault_type in dns_rounds.DNS_FAULT_TYPES)
        if not (profile.features.step_down_loses_writes and fault_type == "step-down")
        if not (len(peer_ports) < 2 and fault_type == "partition-port")
    ]


def recovery_phase_s(run: Mapping[str, Any]) -> float:
    """Returns the seconds to reserve for a recovery phase: a third more than the deadlines, so that a miss can show.

    A run with shortened timeouts reserves time only for its shortened deadlines, and takes longer if it misses one.
    """
    return round(longest_clock_ns(parse_run(run).at_fast_deadlines()) / 1e9, 3)


def with_recorded_times(schedule: Schedule, where: str) -> Schedule:
    """Returns the schedule for `--repeat times`, with recorded times in place of its waits for recovery.

    Raises UsageError if the schedule has such waits but no recorded times.
    """
    if not schedule.waited_s and any(fault.after or fault.until for fault in schedule.faults):
        raise UsageError(
            "this schedule waits for recovery, but has no recorded wait times to repeat",
            where=where,
            remedy=Message("Pass the folder of a run that used this schedule, or remove ", Option("repeat"), " times."),
        )
    return timed(schedule)


def check_events(schedule: Schedule, events: Collection[str], where: str) -> None:
    """Raises UsageError if a fault is triggered by an event that is not among the system's `events`."""
    for fault in schedule.faults:
        if fault.when is not None and synonyms.resolve(fault.when.event, events) not in events:
            raise UsageError(
                f"{fault.id}: when.event: the system has no event {fault.when.event!r}",
                where=where,
                remedy=f"Choose from: {', '.join(events)}."
                if events
                else "This system defines no events that can trigger a fault.",
            )
