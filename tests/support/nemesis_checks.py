"""Helpers that the tests of the nemesis share with those of plug-ins that change its rules."""

from __future__ import annotations

import random
from collections.abc import Iterator

from msgspec.structs import replace

from onethrone.nemesis.dns_rounds import DNS, DNS_FAULT_TYPES, MOVE
from onethrone.nemesis.fault_types.interface import CONVERGED, FaultSpec
from onethrone.nemesis.faults import (
    FAULT_TYPES,
)
from onethrone.nemesis.pairs import DURING, FAMILIES, PAIRS, possible_pairs
from onethrone.nemesis.recording import Recording
from onethrone.nemesis.schedule import Schedule, mistakes, parse
from onethrone.nemesis.script import CRASH, PARTITION, Context, ScenarioScript
from onethrone.nemesis.sweep import TAKES_SERVER_OUT, probe_named, sweep_options
from onethrone.nemesis.targets import ClusterView


def dns_faults(schedule: Schedule) -> list[FaultSpec]:
    return [fault for fault in schedule.faults if fault.type in DNS_FAULT_TYPES]


def partners(schedule: Schedule, fault: FaultSpec) -> Iterator[FaultSpec]:
    for other in schedule.faults:
        overlaps = other.at_s < schedule.end_s(fault) and fault.at_s < schedule.end_s(other)
        if overlaps and other.type != fault.type and FAULT_TYPES[other.type].effect in ("down", "drops"):
            yield other


def check_dns_rounds(schedules: list[Schedule]) -> None:
    assert all(map(dns_faults, schedules))
    for schedule in schedules:
        assert not list(mistakes(schedule))
        assert all(any(partners(schedule, fault)) for fault in schedule.faults if fault.type == DNS)
    assert {fault.type for schedule in schedules for fault in dns_faults(schedule)} >= {DNS, MOVE}


def kills(*targets: str) -> Schedule:
    """Faults f1, f2, ... that overlap."""
    faults = tuple(FaultSpec(f"f{number}", "kill", number, 10.0, text) for number, text in enumerate(targets, 1))
    return Schedule(
        seed=1, servers=3, duration_s=40.0, warm_up_s=1.0, majority_at_s=20.0, full_recovery_at_s=30.0, faults=faults
    )


def check_probes(context: Context) -> None:
    script = ScenarioScript(random.Random(1), context)
    for name in sweep_options(context).weights:
        probe = probe_named(name)
        assert probe is not None
        faults = list(whole := probe.scenario.generate(script))
        if faults[1].targets.endswith(f" except @{faults[0].id}") and not faults[1].after:
            del faults[0]  # a second follower lags, and tests/nemesis/test_sweep.py has a test for that
        if probe.fault_type == "dns":
            del faults[1]  # the restart during the fault, for which that file has a test too
        elif FAULT_TYPES[probe.fault_type].effect in ("disk", "clock"):  # and so has an election during the fault
            end_s = faults[0].at_s + (faults[0].for_s or 0)
            faults = [fault for fault in faults if not (fault.type in PARTITION and fault.at_s < end_s)]
        single, restart = faults[0], faults[-1]
        failover = [fault for fault in faults[1:-1] if FAULT_TYPES[fault.type].effect in TAKES_SERVER_OUT]
        assert single.type == probe.fault_type
        assert failover[0].after == restart.after == CONVERGED, name
        assert failover[0].at_s > single.at_s + (single.for_s or 0), name
        assert restart.type in CRASH
        assert restart.targets in (f"@{single.id}", f"@{single.id}.1")
        end_s = max(fault.at_s + (fault.for_s or 0) for fault in faults) + 1
        parse(Schedule.fault_phase_only(whole, servers=context.servers, end_s=end_s).to_json())


def check_pairs(context: Context) -> None:
    script = ScenarioScript(random.Random(1), context)
    for pair in map(PAIRS.__getitem__, possible_pairs(context)):
        first, second = faults = pair.scenario.generate(script)
        for fault, aim in ((first, pair.first), (second, pair.second)):
            assert fault.type in {template.type for template in FAMILIES[aim.family].variants}
        assert (second.at_s < first.at_s + (first.for_s or 0)) == (pair.order == DURING), pair.name
        assert (second.targets == f"@{first.id}") == (pair.second.role == "same")
        end_s = second.at_s + (second.for_s or 0) + 1
        parse(Schedule.fault_phase_only(faults, servers=context.servers, end_s=end_s).to_json())


def record(view: ClusterView, *steps: str, chosen: list[tuple[str, ...]] | None = None) -> Schedule:
    """Steps are "kill TARGETS", "stop ID", or "leader HOST".  All are at one instant.  `chosen` gets the hosts."""
    recording, count = Recording(Schedule.fault_phase_only(servers=5, seed=1)), 0
    for verb, _, argument in (step.partition(" ") for step in steps):
        if verb == "leader":
            view = replace(view, leader=argument)
        elif verb == "stop":
            recording.stop(argument, 1.0)
        else:
            count += 1
            resolved = recording.resolve(FaultSpec(f"f{count}", verb, 0.0, 1.0, argument), view)
            recording.start(resolved.fault, 1.0, resolved.targets)
            if chosen is not None:
                chosen.append(resolved.targets)
    return parse(recording.schedule(1.0).to_json())
