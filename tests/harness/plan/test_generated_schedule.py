"""Every generated schedule tests both deadlines: it isolates the leader until the cluster has reacted."""

from __future__ import annotations

import pytest

from onethrone.harness.plan import generated_schedule
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.options import DeadlinesPlan, NemesisPlan, TimePlan
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.simulator.parameters import generate_parameters
from onethrone.harness.simulator.run import run_value, schedule_for_seed
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.harness.systems.interface import Timing
from onethrone.nemesis.schedule import Schedule

pytestmark = pytest.mark.slow

PLAN = Plan(name="p", hosts=HostsPlan(simulated=3))


def isolates_leader(schedule: Schedule) -> bool:
    """Whether the leader is isolated throughout majority recovery, which lasts until the cluster has answered."""
    permanent = [(fault.type, fault.targets, fault.shape) for fault in schedule.faults if fault.for_s is None]
    return ("partition", "leader", "isolate") in permanent and schedule.until == "converged"


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    "plan",
    [
        *(PLAN.replace(system=name) for name in ("onethrone", "zookeeper", "etcd")),
        PLAN.replace(nemesis=NemesisPlan(max_down=1)),
        PLAN.replace(deadlines=DeadlinesPlan(stepping_down_s=30.0), time=TimePlan(limit_s=120.0)),
    ],
    ids=["onethrone", "zookeeper", "etcd", "max-down", "slow to step down"],
)
def test_a_run_on_hosts_isolates_the_leader_until_the_cluster_has_answered(plan: Plan) -> None:
    system = system_of(plan)
    for seed in range(3):
        schedule = run_schedule.generate(plan.replace(seed=seed), system, {"nft"}).schedule
        assert isolates_leader(schedule)


def test_where_a_spared_host_rules_the_partition_out_the_leader_is_taken_out_in_another_way() -> None:
    plans = [PLAN.replace(seed=seed, nemesis=NemesisPlan(never=("n3",))) for seed in range(10)]
    schedules = [run_schedule.generate(plan, system_of(plan), {"nft"}).schedule for plan in plans]
    assert any(fault.for_s is None for schedule in schedules for fault in schedule.faults)


def test_a_simulated_seed_isolates_the_leader_unless_the_user_left_partitions_out() -> None:
    own = [generate_parameters(seed) for seed in range(20)]
    assert any(parameters.fault_types and "partition" not in parameters.fault_types for parameters in own)
    for seed, parameters in enumerate(own):
        assert isolates_leader(schedule_for_seed(seed, 3, SimulatorSettings(), parameters)[0])
        assert not isolates_leader(
            schedule_for_seed(seed, 3, SimulatorSettings(), generate_parameters(seed, ("kill", "pause")))[0]
        )


@pytest.mark.parametrize(("groups", "most"), [({}, 2), ({"groups": {}}, 1)])
def test_majority_recovery_leaves_a_majority_to_a_group_of_three(groups: dict[str, object], most: int) -> None:
    runs = [run_value(seed, 5, "", SimulatorSettings()) | groups for seed in range(10)]
    schedules = [
        generated_schedule.generate(run, generated_schedule.context(run, Timing(detect_s=1.5), ["kill"]), 60)
        for run in runs
    ]
    assert max(sum(fault.for_s is None for fault in schedule.faults) for schedule in schedules) == most
