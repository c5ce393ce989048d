"""Storms draw faults of names with a partner, and draw everything else as without them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from onethrone.nemesis import lease_storm, storm
from onethrone.nemesis.faults import BACKENDS, KINDS, Draw, Fault, default_kinds
from onethrone.nemesis.name_rounds import DNS, MOVE, NAME_KINDS
from onethrone.nemesis.schedule import Schedule, mistakes

JVM = {"nxdomain": 10.0, "servfail": 10.0, "timeout": 20.0, "slow": 20.0, "stale": 30.0}
SEEDS = range(12)


def among_servers(seed: int, duration_s: float = 120.0, **options: Any) -> Schedule:
    return storm.draw(seed, 3, duration_s, capabilities=BACKENDS, **options)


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


@pytest.mark.parametrize("draw", [among_servers, for_a_lease])
@pytest.mark.parametrize("prefer", [(), ("dns:follower", "dns:holder")], ids=["plain", "guided"])
def test_a_default_storm_has_faults_of_names_and_no_dns_alone(draw: Any, prefer: tuple[str, ...]) -> None:
    options = {"variety": storm.Variety(prefer=prefer)} if draw is among_servers else {"prefer": prefer}
    schedules = [draw(seed, **options) for seed in SEEDS]
    assert all(map(of_names, schedules))
    for schedule in schedules:
        assert not list(mistakes(schedule))
        assert all(any(partners(schedule, fault)) for fault in schedule.faults if fault.kind == DNS)
    assert {fault.kind for schedule in schedules for fault in of_names(schedule)} >= {DNS, *[MOVE] * (not prefer)}


def test_a_partner_hits_the_host_that_asks() -> None:
    schedules = [among_servers(seed) for seed in SEEDS]
    asking = [
        (one, fault) for one in schedules for fault in one.faults if (fault.kind, fault.targets) == (DNS, "leader")
    ]
    assert asking
    assert all([other.targets for other in partners(one, fault)] == [f"@{fault.id}"] for one, fault in asking)


def test_the_first_round_is_drawn_as_without_names() -> None:
    with_names = among_servers(3)
    without = among_servers(3, kinds=[kind for kind in default_kinds() if kind not in NAME_KINDS])
    count = with_names.faults.index(of_names(with_names)[0])
    assert count > 5
    assert with_names.faults[:count] == without.faults[:count]


@pytest.mark.parametrize(
    ("options", "speedup", "answers"),
    [({}, 1, {"nxdomain", "servfail"}), ({}, 5, set()), ({"kinds": [DNS, MOVE, "kill"]}, 1, {*JVM, "move"})],
)
def test_answers_that_cost_too_much_time_are_drawn_only_on_request(options: Any, speedup: int, answers: Any) -> None:
    pace = storm.Pace(speedup=speedup, allowances_s=JVM)
    faults = [fault for seed in SEEDS for fault in of_names(among_servers(seed, 45.0, pace=pace, **options))]
    assert {fault.params.get("answer", "move") for fault in faults} == answers


@pytest.mark.parametrize("kind", NAME_KINDS)
def test_one_kind_alone_is_drawn_without_any_other(kind: str) -> None:
    assert {fault.kind for fault in among_servers(1, kinds=[kind]).faults} == {kind}
    leases = lease_storm.draw(1, lease_storm.Roles(1, 3, [kind], [kind]), 4.0, 100.0)
    assert {fault.kind for fault in leases.faults} == {kind}
