"""DNS faults are generated together with a partner fault."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.nemesis.dns_rounds import DNS, DNS_FAULT_TYPES, affordable
from onethrone.nemesis.schedule import Schedule
from tests.support.generated_schedules import generate
from tests.support.nemesis_checks import check_dns_rounds, dns_faults, partners

JVM = {"nxdomain": 10.0, "servfail": 10.0, "timeout": 20.0, "slow": 20.0, "stale": 30.0}
SEEDS = range(12)


def among_servers(seed: int, duration_s: float = 240.0, **options: Any) -> Schedule:
    return generate(seed, 3, duration_s, **options)


def test_a_default_schedule_has_dns_faults_and_pairs_each_with_another_fault() -> None:
    check_dns_rounds([among_servers(seed) for seed in SEEDS])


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


def test_answers_that_cost_too_much_time_are_left_out() -> None:
    schedules = [among_servers(seed, 45.0, chosen=["dns-fault"], answers=affordable(JVM, 45.0)) for seed in SEEDS]
    assert {fault.params.get("answer") for one in schedules for fault in dns_faults(one)} == {"nxdomain", "servfail"}
