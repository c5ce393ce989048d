"""Every single fault gets a probe on every role, and the probe depends on the server that the fault hit."""

from __future__ import annotations

import random

import pytest
from msgspec.structs import replace

from onethrone.nemesis import generator, targets
from onethrone.nemesis.faults import FAULT_TYPES, DefaultUse, default_fault_types
from onethrone.nemesis.script import CRASH, SUPPORTING, Context, Primary, ScenarioScript
from onethrone.nemesis.sweep import probe_named, sweep_options
from onethrone.nemesis.targets import ClusterView
from tests.support.nemesis_checks import check_probes

VOTERS = Context(3, default_fault_types(DefaultUse.SERVERS | DefaultUse.DURABLE), SUPPORTING, detect_s=2.0)
PRIMARY = VOTERS._replace(primary=Primary(coordinators=3), detect_s=20.0)
SERVERS, COORDINATORS = ("n1", "n2", "n3"), ("d1", "d2", "d3")


def hosts_hit(name: str, context: Context, view: ClusterView, seed: int = 1) -> list[set[str]]:
    """The hosts that each crash or partition of a probe hits, if the leader in `view` leads until it crashes."""
    aimed: dict[str, tuple[str, ...]] = {}
    hit = []
    for fault in generator.scenario_named(name).generate(ScenarioScript(random.Random(1), context)):
        now = replace(view, aimed=aimed)
        aimed[fault.id] = targets.pick(fault.targets, now, random.Random(seed)).hosts
        if fault.type in CRASH and view.leader in aimed[fault.id]:
            view = replace(view, leader=None)
        if FAULT_TYPES[fault.type].effect in ("down", "drops"):
            hit.append(set(aimed[fault.id]))
    return hit


@pytest.mark.parametrize(
    "context",
    [*(VOTERS._replace(servers=count) for count in (2, 3, 5)), PRIMARY],
    ids=["two", "three", "five", "primary"],
)
def test_each_probe_heals_then_forces_a_failover_and_then_restarts_the_affected_server(context: Context) -> None:
    check_probes(context)


def test_every_fault_type_that_can_hit_one_server_is_swept_on_every_role() -> None:
    probes = [probe for name in sweep_options(VOTERS).weights if (probe := probe_named(name))]
    on_leader = {probe.fault_type for probe in probes if probe.role == "leader"}
    on_follower = {probe.fault_type for probe in probes if probe.role == "follower"}
    assert set(VOTERS.fault_types) - on_leader == {"cold-start", "rolling-restart"}
    assert on_leader - on_follower == {"step-down"}
    assert {probe.role for probe in probes} == {"leader", "follower"}
    assert "pause-coordinators-probe" in sweep_options(PRIMARY).weights


@pytest.mark.parametrize("seed", range(5))
def test_a_clock_probe_steps_the_clock_back_by_more_than_a_deadline(seed: int) -> None:
    fault, *_ = generator.scenario_named("clock-follower-probe").generate(ScenarioScript(random.Random(seed), VOTERS))
    assert fault.params["change"] == "jump"
    assert fault.params["offset_ms"] > 3 * 1000 * VOTERS.recovery_s


@pytest.mark.parametrize("seed", range(5))
def test_the_affected_server_starts_while_its_lookups_fail(seed: int) -> None:
    script = ScenarioScript(random.Random(seed), VOTERS._replace(answers=("slow", "nxdomain")))
    dns, restart, *_ = generator.scenario_named("dns-follower-probe").generate(script)
    assert (dns.params, restart.targets) == ({"answer": "nxdomain"}, f"@{dns.id}")
    assert restart.type in CRASH
    assert dns.at_s < restart.at_s + restart.for_s < dns.at_s + dns.for_s - VOTERS.settle_s


@pytest.mark.parametrize("name", ["disk-slow-follower-probe", "clock-leader-probe"])
def test_a_faulty_disk_or_clock_may_have_to_go_through_an_election(name: str) -> None:
    probe = generator.scenario_named(name)
    attempts = [probe.generate(ScenarioScript(random.Random(seed), VOTERS)) for seed in range(20)]
    during = [
        (fault.targets, fault.until)
        for single, *later in attempts
        for fault in later
        if fault.type == "refuse" and fault.at_s + fault.for_s < single.at_s + single.for_s
    ]
    assert set(during) == {("leader", "converged")}
    assert len(during) < len(attempts)


def test_addresses_change_only_if_stale_answers_expire_soon() -> None:
    probes = sweep_options(VOTERS._replace(answers=("nxdomain",))).weights
    assert ("dns-leader-probe" in probes, "new-address-leader-probe" in probes) == (True, False)


def test_the_sweep_never_makes_a_server_necessary_after_destroying_its_data() -> None:
    assert set(sweep_options(Context(3, ["wipe", "stop"])).weights) == {"stop-leader-probe", "stop-follower-probe"}


@pytest.mark.parametrize("count", [3, 4, 5])
def test_among_voters_the_failover_leaves_a_bare_quorum_in_which_the_others_are_behind(count: int) -> None:
    servers = tuple(f"n{number + 1}" for number in range(count))
    context, view = VOTERS._replace(servers=count), ClusterView(servers, leader="n1")
    *lagging, affected, behind, rest, restarted = hosts_hit("kill-follower-probe", context, view)
    behind = behind.union(*lagging)
    assert restarted == affected
    assert behind | rest == set(servers) - affected
    assert len(affected | behind) == count // 2 + 1


def test_another_follower_may_lag_too_and_then_returns_to_a_quorum_that_the_affected_server_leads() -> None:
    probe, context = generator.scenario_named("pause-follower-probe"), VOTERS._replace(servers=5)
    attempts = [probe.generate(ScenarioScript(random.Random(seed), context)) for seed in range(20)]
    with_two = [faults for faults in attempts if faults[0].type == "kill"]
    assert 0 < len(with_two) < len(attempts)
    for absent, paused, *later, restart in with_two:
        (behind,) = (fault for fault in later if fault.type == "kill")
        assert (paused.targets, behind.targets) == ("follower except @s1", "follower except @s2 and @s1")
        assert absent.at_s + absent.for_s == pytest.approx(behind.at_s + behind.for_s, abs=0.01)
        assert restart.targets == "@s2"


@pytest.mark.parametrize(("context", "has_long_faults"), [(VOTERS, True), (PRIMARY, False)])
def test_a_fault_is_shorter_than_a_timeout_or_longer_or_if_time_allows_much_longer(context, has_long_faults) -> None:
    probe = generator.scenario_named("pause-follower-probe")
    faults = [probe.generate(ScenarioScript(random.Random(seed), context))[0] for seed in range(40)]
    timeouts = [fault.for_s / context.timeout_s for fault in faults]
    assert any(length < 1 and not fault.until for fault, length in zip(faults, timeouts, strict=True))
    assert any(length < 2 and fault.until for fault, length in zip(faults, timeouts, strict=True))
    assert any(length > 10 for length in timeouts) == has_long_faults


@pytest.mark.parametrize(("name", "writes"), [("pause-follower-probe", 20), ("disk-slow-follower-probe", 210)])
def test_an_idle_run_writes_much_only_to_a_faulty_disk(name: str, writes: int) -> None:
    faults = generator.scenario_named(name).generate(ScenarioScript(random.Random(1), VOTERS._replace(is_idle=True)))
    assert sum(fault.params["writes"] for fault in faults if fault.type == "load") == writes


def test_only_the_affected_replica_is_left_to_be_promoted() -> None:
    view = ClusterView(SERVERS, leader="n1", services=COORDINATORS, coordinators=COORDINATORS)
    for seed in range(10):
        affected, *others, restarted = hosts_hit("kill-follower-probe", PRIMARY, view, seed)
        assert restarted == affected == set(SERVERS).difference(*others)


@pytest.mark.parametrize("servers", [2, 3])
@pytest.mark.parametrize(("needs_replicas_s", "is_alone"), [(None, True), (10.0, False)])
def test_a_primary_that_needs_a_replica_gets_one_back_before_its_restart(
    servers: int, needs_replicas_s: float | None, is_alone: bool
) -> None:
    context = PRIMARY._replace(servers=servers, primary=Primary(3, needs_replicas_s=needs_replicas_s))
    faults = generator.scenario_named("pause-follower-probe").generate(ScenarioScript(random.Random(1), context))
    *crashes, restart = (fault for fault in faults if fault.type in CRASH)
    assert all(fault.at_s + (fault.for_s or 0) > restart.at_s for fault in crashes) == is_alone


def test_the_affected_coordinator_is_needed_for_the_quorum_of_the_failover() -> None:
    view = ClusterView(SERVERS, leader="n1", services=COORDINATORS, coordinators=COORDINATORS)
    affected, stand_in, primary, restarted = hosts_hit("kill-coordinators-probe", PRIMARY, view)
    assert primary == {"n1"}
    assert restarted == affected
    assert len(stand_in) == 1
    assert stand_in <= set(COORDINATORS) - affected


def test_a_primary_is_first_partitioned_together_with_a_replica() -> None:
    weights = sweep_options(PRIMARY).weights
    assert max(weights, key=weights.__getitem__) == "partition-split-leader-probe"
    assert "partition-split-leader-probe" not in sweep_options(PRIMARY._replace(servers=2)).weights


def test_different_faults_tend_to_come_before_the_variants_of_one() -> None:
    weights = sweep_options(VOTERS).weights
    variants = ("partition-deaf-leader-probe", "refuse-leader-probe", "kill-leader-probe")
    assert weights["host-kill-follower-probe"] > max(weights[name] for name in variants)


def test_a_probe_stays_within_max_down_and_the_chosen_fault_types() -> None:
    assert "kill-follower-probe" in sweep_options(Context(3, ["kill"], max_down=1)).weights
    schedule = generator.generate(1, Context(3, ["pause", "stop"]), chosen=["pause-leader-probe"])
    assert {fault.type for fault in schedule.faults} == {"pause", "stop"}


def test_there_is_no_sweep_if_no_server_can_be_restarted() -> None:
    assert not sweep_options(Context(3, ["partition", "pause"])).weights


@pytest.mark.parametrize("name", ["kill-probe", "kil-leader-probe", "kill-deaf-leader-probe", "kill-same-probe"])
def test_other_names_are_not_probes(name: str) -> None:
    assert probe_named(name) is None
