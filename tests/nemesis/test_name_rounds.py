"""Storms draw faults of names with a partner."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from onethrone.nemesis import lease_storm
from onethrone.nemesis.faults import KINDS, Draw, Fault, default_kinds
from onethrone.nemesis.name_rounds import DNS, MOVE, NAME_KINDS, affordable
from onethrone.nemesis.schedule import Schedule, mistakes
from tests.support.storms import draw

JVM = {"nxdomain": 10.0, "servfail": 10.0, "timeout": 20.0, "slow": 20.0, "stale": 30.0}
SEEDS = range(12)


def among_servers(seed: int, duration_s: float = 240.0, **options: Any) -> Schedule:
    return draw(seed, 3, duration_s, **options)


def for_a_lease(seed: int, **options: Any) -> Schedule:
    roles = lease_storm.Roles(1, 3, default_kinds(Draw.STORES), default_kinds(Draw.CANDIDATES))
    return lease_storm.draw(seed, roles, 4.0, lease_storm.default_s(4.0), **options)


def of_names(schedule: Schedule) -> list[Fault]:
    return [fault for fault in schedule.faults if fault.kind in NAME_KINDS]


def partners(schedule: Schedule, fault: Fault) -> Iterator[Fault]:
    for other in schedule.faults:
        overlaps = other.at_s < schedule.end_s(fault) and fault.at_s < schedule.end_s(other)
        if overlaps and other.kind != fault.kind and KINDS[other.kind].effect in ("down", "drops"):
            yield other


@pytest.mark.parametrize("storm_of", [among_servers, for_a_lease])
def test_a_default_storm_has_faults_of_names_and_no_dns_alone(storm_of: Any) -> None:
    schedules = [storm_of(seed) for seed in SEEDS]
    assert all(map(of_names, schedules))
    for schedule in schedules:
        assert not list(mistakes(schedule))
        assert all(any(partners(schedule, fault)) for fault in schedule.faults if fault.kind == DNS)
    assert {fault.kind for schedule in schedules for fault in of_names(schedule)} >= {DNS, MOVE}


def test_a_partner_hits_the_host_that_asks() -> None:
    schedules = [among_servers(seed) for seed in SEEDS]
    asking = [
        (one, fault) for one in schedules for fault in one.faults if (fault.kind, fault.targets) == (DNS, "leader")
    ]
    assert asking
    assert all([other.targets for other in partners(one, fault)] == [f"@{fault.id}"] for one, fault in asking)


@pytest.mark.parametrize("kind", NAME_KINDS)
def test_one_kind_alone_is_drawn_without_any_other(kind: str) -> None:
    assert {fault.kind for fault in among_servers(1, kinds=[kind]).faults} == {kind}
    leases = lease_storm.draw(1, lease_storm.Roles(1, 3, [kind], [kind]), 4.0, 100.0)
    assert {fault.kind for fault in leases.faults} == {kind}


def test_answers_that_cost_too_much_time_are_left_out() -> None:
    storms = [among_servers(seed, 45.0, chosen=["wrong-name"], answers=affordable(JVM, 45.0)) for seed in SEEDS]
    assert {fault.params.get("answer") for one in storms for fault in of_names(one)} == {"nxdomain", "servfail"}
