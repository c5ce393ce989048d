"""How the core's fault types, pairs, targets and recordings behave in a lease test."""

from __future__ import annotations

import random
from typing import Any

import pytest

from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES
from onethrone.nemesis.fault_types.interface import FaultSpec, by_sender
from onethrone.nemesis.faults import (
    resolve,
)
from onethrone.nemesis.pairs import PAIRS, least_tried, possible_pairs
from onethrone.nemesis.schedule import Schedule, ScheduleError
from onethrone.nemesis.script import ScenarioScript
from onethrone.nemesis.targets import ClusterView
from onethrone.plugins.leases.nemesis.generation import default_lease_limit_s, lease_context
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles, usual_candidate_faults, usual_store_faults
from onethrone.plugins.leases.nemesis.view import CandidateView
from tests.plugins.leases.generated_schedules import generate_for_lease
from tests.support.nemesis_checks import check_dns_rounds, check_pairs, kills, record

HOSTS = ("n1", "n2", "n3", "n4", "n5")
ROLES = LeaseRoles(1, 3, usual_store_faults(), usual_candidate_faults())
LEASE = lease_context(ROLES, 4.0)
LEASED = CandidateView(HOSTS, leader="n1", candidates=("n4", "n5"), working=("n4",), waiting=("n5",))
DATA = ("wipe", "restore", "truncate", "bitflip")


def for_a_lease(seed: int, **options: Any) -> Schedule:
    roles = LeaseRoles(1, 3, usual_store_faults(), usual_candidate_faults())
    return generate_for_lease(seed, roles, default_lease_limit_s(4.0), **options)


def test_a_default_schedule_has_dns_faults_and_pairs_each_with_another_fault() -> None:
    check_dns_rounds([for_a_lease(seed) for seed in range(12)])


@pytest.mark.parametrize("fault_type", DNS_FAULT_TYPES)
def test_one_dns_fault_type_alone_is_generated_without_any_other(fault_type: str) -> None:
    leases = generate_for_lease(1, LeaseRoles(1, 3, [fault_type], [fault_type]), 100.0)
    assert {fault.type for fault in leases.faults} == {fault_type}


def test_hosts_and_words_for_a_lease_are_found_inside_lists() -> None:
    schedule = kills("leader, n4", "all except working and host:n1")
    assert schedule.unknown_hosts(("n1", "n2", "n3")) == [
        ("f1", "targets", "unknown host 'n4'; the hosts are: n1, n2, n3")
    ]
    assert schedule.unknown_hosts(("n1", "n4")) == []
    assert [(wrong.fault, wrong.message.split()[0]) for wrong in schedule.missing_roles(3, 0)] == [("f2", "working")]


def test_a_reference_exposes_only_the_role_of_its_fault() -> None:
    schedule = kills("working", "@f1")
    assert schedule.hosts_exposed("kill", CandidateView(HOSTS, candidates=("n2", "n3"))) == {"n2", "n3"}


def test_each_possible_pair_is_a_valid_schedule_of_two_faults_in_its_order() -> None:
    check_pairs(LEASE)


@pytest.mark.parametrize(("latencies", "expected"), [(("delay", "slow-store"), "slow-store"), (("delay",), "delay")])
def test_a_pair_delays_only_the_replies_to_a_holder_if_it_can(latencies: tuple[str, ...], expected: str) -> None:
    context = lease_context(ROLES._replace(candidate_fault_types=("partition", *latencies)), 4.0)
    script, pair = ScenarioScript(random.Random(1), context), PAIRS["latency-leader-with-partition-same"]
    assert {pair.scenario.generate(script)[0].type for _ in range(30)} == {expected}


def test_the_pairs_of_a_lock_test_use_the_roles_and_fault_types_that_it_has() -> None:
    possible = possible_pairs(LEASE)
    assert "clock-coordinators-with-partition-leader" in possible
    assert "clock-leader-with-partition-same" not in possible
    assert not any("coordinators" in name for name in possible_pairs(lease_context(ROLES._replace(stores=0), 4.0)))
    faults = PAIRS["pause-leader-with-crash-others"].scenario.generate(ScenarioScript(random.Random(1), LEASE))
    assert [fault.targets for fault in faults] == ["working", "candidates except @s1"]


def test_a_lock_test_begins_with_pairs_that_hit_the_holder() -> None:
    for name in least_tried(possible_pairs(LEASE), {}, random.Random(1), 16):
        assert "leader" in (PAIRS[name].first.role, PAIRS[name].second.role)


def test_a_pair_keeps_the_holder_partitioned_or_paused_until_its_lease_has_expired() -> None:
    script = ScenarioScript(random.Random(1), LEASE)
    for pair in map(PAIRS.__getitem__, possible_pairs(LEASE)):
        if pair.second.family in ("partition", "pause"):
            _, second = pair.scenario.generate(script)
            assert ((second.for_s or 0) > LEASE.detect_s, second.until) == (True, "converged"), pair.name


@pytest.mark.parametrize(
    ("steps", "targets"),
    [
        (["kill n4", "kill n5"], ["working", "waiting except @f1"]),
        (["kill n1", "stop f1", "kill n2"], ["store-leader", "voter except store-leader"]),
        (["pause n4, n5", "kill n4", "kill n1, n2, n3"], ["candidates", "working", "store"]),
    ],
)
def test_hosts_become_roles_and_references(steps: list[str], targets: list[str]) -> None:
    assert [fault.targets for fault in record(LEASED, *steps).faults] == targets


def test_the_clients_of_a_store_are_its_candidates() -> None:
    fault, hosts = FaultSpec("f1", "isolate-clients", 0, 1, "n1"), ("n1", "n2", "n3")
    assert resolve(fault, ClusterView(hosts), seed=1).effects == []
    assert resolve(fault, CandidateView(hosts, candidates=hosts[1:]), seed=1).effects == [
        {"drops": {"n1": ["n2", "n3"]}}
    ]


@pytest.mark.parametrize(
    ("targets", "links"),
    [("n3", {"n1": ["n3"], "n2": ["n3"]}), ("n1", {"n1": ["n3", "n4"]})],
    ids=["a candidate", "a server of the lock service"],
)
def test_a_slow_store_is_made_at_the_servers_that_answer(targets: str, links: dict[str, list[str]]) -> None:
    hosts = ("n1", "n2", "n3", "n4")
    resolved = resolve(FaultSpec("f1", "slow-store", 0, 1, targets), CandidateView(hosts, candidates=hosts[2:]), seed=1)
    requests = resolved.requests({host: [host] for host in hosts})
    assert {host: list(request["links"]) for host, request in requests.items()} == links
    assert (resolved.acting, by_sender(resolved.effects[0]["degraded"])) == (tuple(links), links)
    assert "size" not in resolved.value("start"), "a lock service that never answers is never small"


def test_data_faults_hit_one_server_of_a_store_that_can_spare_it() -> None:
    first, *later = [
        fault for fault in generate_for_lease(1, LeaseRoles(3, 2, DATA, ()), 150.0).faults if fault.type in DATA
    ]
    assert (first.targets, {fault.targets for fault in later}) == ("store-leader", {f"@{first.id}"})
    with pytest.raises(ScheduleError, match="a lock service with at least 3 servers"):
        generate_for_lease(1, LeaseRoles(1, 2, DATA, ()), 150.0)


def test_a_candidate_gets_wrong_dns_answers_for_the_lock_service() -> None:
    fault = FaultSpec("f2", "dns", 2.0, 1.0, "n3", params={"answer": "nxdomain"})
    value = resolve(fault, CandidateView(HOSTS[:3], candidates=("n2", "n3")), 1).value("start")
    assert (value["effects"], "grudge" in value) == ([{"names": {"n3": ["n1"]}}], False)
