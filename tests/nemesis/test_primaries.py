"""Targets, shapes, limits and fault phases for clusters with services, whose coordinators replace a primary."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from onethrone.nemesis import generator
from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES
from onethrone.nemesis.faults import FAULT_TYPES, FaultSpec, default_fault_types, resolve
from onethrone.nemesis.limits import Limits, within
from onethrone.nemesis.schedule import Schedule, parse
from onethrone.nemesis.schedule_cursor import WAIT, ScheduleCursor
from onethrone.nemesis.script import SUPPORTING, Context, Primary
from onethrone.nemesis.targets import ClusterView, hosts_of, pick, rng_of

MEMBERS, STORE = ("db1", "db2"), ("s1", "s2", "s3")
VIEW = ClusterView(MEMBERS, leader="db2", services=(*STORE, "proxy"), coordinators=STORE)
VOTING = replace(VIEW, coordinators=())
"""The same services beside members that vote."""
BESIDE = ClusterView(("db1", "db2", "db3"), leader="db2", coordinators=("db1", "db2", "db3"))
"""A Sentinel beside each member."""


def partitioned_from(host: str, shape: str, targets: str, view: ClusterView = VIEW, seed: int = 1) -> set[str]:
    return set(resolve(FaultSpec("f1", "partition", 0, 1, targets, shape), view, seed).grudge.get(host, ()))


@pytest.mark.parametrize(
    ("target", "members", "coordinators"),
    [
        *((word, set(), 3) for word in ("store", "sentinels")),
        *((word, set(), 1) for word in ("voter", "sentinel", "minority")),
        ("majority", set(), 2),
        ("majority-with-leader", {"db2"}, 2),
        ("majority-without-leader", {"db1"}, 2),
        ("all", {"db1", "db2"}, 0),
        ("leader, host:s2, sentinel", {"db2"}, 2),
        ("host:proxy", {"proxy"}, 0),
    ],
)
def test_targets_about_a_quorum_mean_the_coordinators(target: str, members: set[str], coordinators: int) -> None:
    for seed in range(10):
        hosts = set(pick(target, VIEW, rng_of(seed, "f1")).hosts)
        assert (hosts - set(STORE), len(hosts & set(STORE))) == (members, coordinators)


def test_a_primary_that_is_a_coordinator_counts_toward_their_majority() -> None:
    assert len(hosts := pick("majority-with-leader", BESIDE, rng_of(1, "f1")).hosts) == 2
    assert "db2" in hosts
    assert pick("majority-without-leader", BESIDE, rng_of(1, "f1")).hosts == ("db1", "db3")


@pytest.mark.parametrize(
    ("shape", "targets", "view", "unreachable"),
    [
        ("isolate", "leader", VIEW, {"db1", *STORE, "proxy"}),
        ("from-store", "leader", VIEW, set(STORE)),
        ("from-peers", "leader", VIEW, {"db1"}),
        ("split", "leader, host:s1", VIEW, {"db1", "s2", "s3", "proxy"}),
        ("link", "leader, host:s1", VIEW, {"s1"}),
        ("isolate", "leader", VOTING, {"db1"}),
        ("shatter", "", VOTING, {"db1"}),
        ("isolate", "host:proxy", VOTING, {"proxy"}),
        ("link", "leader, host:s1", VOTING, {"s1"}),
    ],
)
def test_a_partition_reaches_services_if_they_decide_or_are_named(
    shape: str, targets: str, view: ClusterView, unreachable: set[str]
) -> None:
    assert partitioned_from("db2", shape, targets, view) == unreachable


def test_halves_put_either_part_of_the_coordinators_on_the_side_of_the_primary() -> None:
    sides = [partitioned_from("db2", "halves", "", seed=seed) for seed in range(20)]
    assert all("db1" in unreachable for unreachable in sides)
    assert {len(unreachable.intersection(STORE)) for unreachable in sides} == {1, 2}


@pytest.mark.parametrize(
    ("faults", "refused"),
    [
        ([("kill", "leader", ""), ("kill", "voter", "")], False),
        ([("partition", "leader", "isolate"), ("pause", "host:proxy", "")], False),
        ([("partition", "leader, sentinel", "split")], False),
        ([("kill", "majority", "")], True),
        ([("partition", "leader", "from-store"), ("kill", "follower", "")], True),
    ],
)
def test_max_down_holds_for_members_and_services_separately(faults: list[tuple[str, str, str]], refused: bool) -> None:
    lines = [
        FaultSpec(f"f{n}", fault_type, 1, 1, targets, shape) for n, (fault_type, targets, shape) in enumerate(faults)
    ]
    schedule = Schedule.fault_phase_only(lines, servers=2, end_s=3)
    assert (
        bool(within(schedule, Limits(1), ClusterView(MEMBERS, services=VIEW.services, coordinators=STORE))[1])
        == refused
    )


# ---- fault phases ----------------------------------------------------------------------------------------------------

USUAL = [fault_type for fault_type in default_fault_types() if fault_type not in DNS_FAULT_TYPES]
PATRONI = Context(2, USUAL, SUPPORTING, ("elected",), detect_s=30.0, recovery_s=80.0, primary=Primary(3, agent="a"))


def scenarios_of(schedule: Schedule) -> list[str]:
    return [name.partition(".")[0] for name in dict.fromkeys(fault.scenario for fault in schedule.faults) if name]


def test_a_default_schedule_has_time_for_a_held_failover_and_faults_of_the_coordinators() -> None:
    cursor = ScheduleCursor(generator.generate(1, PATRONI, generator.default_primary_limit_s(30.0, Primary(3))))
    while (entry := cursor.next) is not None:  # each wait takes about as long as a server needs to rejoin
        cursor.advance(15.0 if entry.step == WAIT else 0.0)
    ran = cursor.recorded()
    assert (ran.faults[0].type, ran.faults[0].targets, ran.faults[0].until) == ("kill", "leader", "converged")
    assert scenarios_of(ran)[:4] == ["dead-primary", "primary-loses-coordinators", "coordinators-down", "frozen-agent"]
    assert [(fault.targets, fault.shape) for fault in ran.faults if fault.for_s is None] == [("leader", "isolate")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("primary", "view"),
    [
        (Primary(3), VIEW),
        (Primary(1), replace(VIEW, coordinators=("s1",))),
        (Primary(3, are_members=True), BESIDE),
        (Primary(), ClusterView(MEMBERS, leader="db2")),
    ],
)
def test_every_generated_fault_is_possible_with_these_coordinators(primary: Primary, view: ClusterView) -> None:
    generated = generator.generate(1, PATRONI._replace(servers=len(view.servers), primary=primary), 9000.0)
    assert parse(generated.to_json()) == generated
    assert not {"stale-voter", "split-vote", "frozen-agent"}.intersection(scenarios_of(generated))
    assert generated.missing_roles(len(view.servers), 0, len(view.coordinators)) == generated.unwatched(view) == []
    for fault in (fault for fault in generated.faults if "@" not in fault.targets and not fault.when):
        assert resolve(fault, view, 1).hosts, fault
        if set(hosts_of(fault.targets, view)).intersection(view.services):
            assert not any(backend.is_prepared for backend in FAULT_TYPES[fault.type].backends), fault


@pytest.mark.slow
def test_a_generated_schedule_leaves_most_coordinators_up_if_only_one_may_be_down() -> None:
    names = scenarios_of(generator.generate(1, PATRONI._replace(max_down=1), 2000.0))
    assert "failover-without-coordinator" in names
    assert "coordinators-down" not in names


def test_a_default_schedule_also_has_time_for_the_scenario_of_each_setting() -> None:
    primary = Primary(3, agent="a", ineligible=("db2",), needs_replicas_s=22.0, is_synchronous=True)
    limit_s = generator.default_primary_limit_s(30.0, primary)
    cursor = ScheduleCursor(generator.generate(1, PATRONI._replace(primary=primary), limit_s))
    while (entry := cursor.next) is not None:
        cursor.advance(15.0 if entry.step == WAIT else 0.0)
    assert scenarios_of(cursor.recorded())[3:6] == ["primary-loses-replicas", "only-ineligible-left", "frozen-agent"]


@pytest.mark.parametrize("skips_sync", [True, False])
def test_the_last_replica_loses_power_only_if_the_system_relies_on_its_replicas(skips_sync: bool) -> None:
    context = PATRONI._replace(primary=Primary(3, skips_sync=skips_sync), fault_types=("kill", "pause", "power-cut"))
    faults = generator.generate(1, context, 900.0).faults
    steps = [(fault.type, fault.targets) for fault in faults if fault.scenario == "last-replica.4"]
    assert steps == ([("pause", "followers"), ("power-cut", "leader")] if skips_sync else [])
