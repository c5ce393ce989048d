"""Every drawn schedule tests both bounds: it cuts the leader off for longer than either."""

from __future__ import annotations

import pytest

from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import BoundsPlan, NemesisPlan, Plan, TimePlan, ensemble_of, system_of
from onethrone.harness.runs import run_schedule
from onethrone.harness.simulator.parameters import draw_parameters
from onethrone.harness.simulator.run import schedule_for_seed
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from onethrone.nemesis.schedule import Schedule

PLAN = Plan(name="p", hosts=HostsPlan(simulated=3))


def cut_s(schedule: Schedule) -> float:
    """The length of the longest isolation of the leader; 0 if there is none."""
    cuts = [f for f in schedule.faults if (f.kind, f.targets, f.shape) == ("partition", "leader", "isolate")]
    return max((schedule.end_s(cut) - cut.at_s for cut in cuts), default=0.0)


@pytest.mark.parametrize(
    "plan",
    [
        *(PLAN.replace(system=name) for name in ("onethrone", "zookeeper", "etcd")),
        PLAN.replace(nemesis=NemesisPlan(max_down=1)),
        PLAN.replace(bounds=BoundsPlan(stepping_down_s=30.0), time=TimePlan(limit_s=120.0)),
    ],
    ids=["onethrone", "zookeeper", "etcd", "max-down", "slow to step down"],
)
def test_a_run_on_hosts_cuts_the_leader_off_for_longer_than_both_bounds(plan: Plan) -> None:
    system = system_of(plan)
    bounds = run_schedule.run_op_value(plan, system, ensemble_of(plan))["bounds"]
    for seed in range(10):
        schedule = run_schedule.draw(plan.replace(seed=seed), system, {"nft"}).schedule
        assert cut_s(schedule) > max(bounds["convergence_s"], bounds["stepping_down_s"])


def test_where_a_spared_host_rules_the_cut_out_the_leader_is_taken_out_in_another_way() -> None:
    plans = [PLAN.replace(seed=seed, nemesis=NemesisPlan(never=("n3",))) for seed in range(10)]
    schedules = [run_schedule.draw(plan, system_of(plan), {"nft"}).schedule for plan in plans]
    assert any(fault.for_s is None for schedule in schedules for fault in schedule.faults)


def test_a_simulated_seed_cuts_the_leader_off_unless_the_user_left_partitions_out() -> None:
    own = [draw_parameters(seed) for seed in range(20)]
    assert any(parameters.kinds and "partition" not in parameters.kinds for parameters in own)
    for seed, parameters in enumerate(own):
        assert cut_s(schedule_for_seed(seed, 3, SimulatorSettings(), parameters)[0]) > 9
        assert not cut_s(schedule_for_seed(seed, 3, SimulatorSettings(), draw_parameters(seed, ("kill", "pause")))[0])


def test_a_long_run_whose_storm_cut_the_leader_off_may_end_with_another_fault() -> None:
    plans = [PLAN.replace(seed=seed, time=TimePlan(limit_s=200.0)) for seed in range(30)]
    schedules = [run_schedule.draw(plan, system_of(plan), {"nft"}).schedule for plan in plans]
    assert all(cut_s(schedule) > 9 for schedule in schedules)
    assert {fault.kind for one in schedules for fault in one.faults if fault.for_s is None} > {"partition"}
