"""DNS faults are generated together with a partner fault."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from onethrone.nemesis.dns_rounds import DNS, DNS_FAULT_TYPES, MOVE, affordable
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec
from onethrone.nemesis.schedule import Schedule, mistakes
from onethrone.plugins.leases.nemesis.generation import default_lease_limit_s
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles, usual_candidate_faults, usual_store_faults
from tests.support.generated_schedules import generate, generate_for_lease

JVM = {"nxdomain": 10.0, "servfail": 10.0, "timeout": 20.0, "slow": 20.0, "stale": 30.0}
SEEDS = range(12)


def among_servers(seed: int, duration_s: float = 240.0, **options: Any) -> Schedule:
    return generate(seed, 3, duration_s, **options)


def for_a_lease(seed: int, **options: Any) -> Schedule:
    roles = LeaseRoles(1, 3, usual_store_faults(), usual_candidate_faults())
    return generate_for_lease(seed, roles, default_lease_limit_s(4.0), **options)


def dns_faults(schedule: Schedule) -> list[FaultSpec]:
    return [fault for fault in schedule.faults if fault.type in DNS_FAULT_TYPES]


def partners(schedule: Schedule, fault: FaultSpec) -> Iterator[FaultSpec]:
    for other in schedule.faults:
        overlaps = other.at_s < schedule.end_s(fault) and fault.at_s < schedule.end_s(other)
        if overlaps and other.type != fault.type and FAULT_TYPES[other.type].effect in ("down", "drops"):
            yield other


@pytest.mark.parametrize("schedule_of", [among_servers, for_a_lease])
def test_a_default_schedule_has_dns_faults_and_pairs_each_with_another_fault(schedule_of: Any) -> None:
    schedules = [schedule_of(seed) for seed in SEEDS]
    assert all(map(dns_faults, schedules))
    for schedule in schedules:
        assert not list(mistakes(schedule))
        assert all(any(partners(schedule, fault)) for fault in schedule.faults if fault.type == DNS)
    assert {fault.type for schedule in schedules for fault in dns_faults(schedule)} >= {DNS, MOVE}


def test_a_partner_hits_the_host_that_asks() -> None:
    schedules = [among_servers(seed) for seed in SEEDS]
    asking = [
        (one, fault) for one in schedules for fault in one.faults if (fault.type, fault.targets) == (DNS, "leader")
    ]
    assert asking
    assert all([other.targets for other in partners(one, fault)] == [f"@{fault.id}"] for one, fault in asking)


@pytest.mark.parametrize("fault_type", DNS_FAULT_TYPES)
def test_one_fault_type_alone_is_generated_without_any_other(fault_type: str) -> None:
    assert {fault.type for fault in among_servers(1, fault_types=[fault_type]).faults} == {fault_type}
    leases = generate_for_lease(1, LeaseRoles(1, 3, [fault_type], [fault_type]), 100.0)
    assert {fault.type for fault in leases.faults} == {fault_type}


def test_answers_that_cost_too_much_time_are_left_out() -> None:
    schedules = [among_servers(seed, 45.0, chosen=["dns-fault"], answers=affordable(JVM, 45.0)) for seed in SEEDS]
    assert {fault.params.get("answer") for one in schedules for fault in dns_faults(one)} == {"nxdomain", "servfail"}
