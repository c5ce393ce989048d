"""A default campaign uses every fault type that a correct system should survive, and a single run uses fewer."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness.campaign.planning import forecast
from onethrone.harness.campaign.planning.plan import CampaignPlan, any_run, from_document
from onethrone.harness.plan.options import NemesisPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.nemesis.faults import BACKENDS

ADDED = {"disk-full", "disk-failing", "refuse", "partition-port"}


def campaign(system: str) -> CampaignPlan:
    return from_document({"hosts": {"ensembles": ["lab:3"]}, "targets": [{"system": system}]}, Path("plan.toml"))


def run_of(system: str) -> Plan:
    plan = campaign(system)
    run = any_run(plan, plan.targets[0])
    assert run is not None
    return run.with_key("time.limit_s", 900.0).replace(seed=1)


def generated(run: Plan, *lacking: str) -> set[str]:
    """Returns the fault types in the run's schedule, on hosts that have all backends except `lacking`."""
    ensemble, system = ensemble_of(run), system_of(run)
    of_host = {name: "missing" if name in lacking else "" for name in BACKENDS}
    capabilities = run_schedule.usable_capabilities(dict.fromkeys(ensemble.nodes, of_host), system, run)
    return {fault.type for fault in run_schedule.choose(run, system, ensemble, capabilities, None).schedule.faults}


@pytest.mark.slow
def test_only_the_runs_of_a_campaign_have_full_and_failing_disks() -> None:
    run = run_of("onethrone")
    assert generated(run, "power") >= ADDED | {"power-cut"}
    # Some scenarios use `refuse` in any run.
    assert generated(run.replace(nemesis=NemesisPlan()), "power") & ADDED <= {"refuse"}


@pytest.mark.slow
def test_hosts_that_cannot_mount_a_volume_get_no_full_disk() -> None:
    assert generated(run_of("onethrone"), "power", "mount") & ADDED == ADDED - {"disk-full"}


@pytest.mark.needs_plugins
def test_a_system_with_one_peer_port_gets_no_port_partitions() -> None:
    assert ADDED.difference(forecast.fault_types(campaign("etcd"))["etcd"]) == {"partition-port"}
