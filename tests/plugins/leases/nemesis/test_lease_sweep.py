"""The sweep of a lease test covers the holder, the waiting candidates and the lock service."""

from __future__ import annotations

import random

import pytest

from onethrone.nemesis.generator import scenario_named
from onethrone.nemesis.script import Context, ScenarioScript
from onethrone.nemesis.sweep import sweep_options
from onethrone.plugins.leases.nemesis.generation import lease_context
from onethrone.plugins.leases.nemesis.lease_roles import LeaseRoles
from tests.support.nemesis_checks import check_probes

LEASE_S = 4.0


def context(stores: int) -> Context:
    return lease_context(LeaseRoles(stores, 3, ("kill", "disk-slow"), ("kill", "partition", "pause")), LEASE_S)


@pytest.mark.parametrize("stores", [0, 1, 3])
def test_each_probe_heals_then_forces_a_failover_and_then_restarts_the_affected_host(stores: int) -> None:
    check_probes(context(stores))


def test_each_role_gets_the_fault_types_that_it_supports() -> None:
    names = sweep_options(context(1)).weights
    assert {"pause-leader-probe", "partition-mute-follower-probe", "disk-slow-coordinators-probe"} <= names.keys()
    assert not {"disk-slow-leader-probe", "pause-coordinators-probe"} & names.keys()
    assert not any("coordinators" in name for name in sweep_options(context(0)).weights)


@pytest.mark.parametrize(
    ("name", "steps"),
    [
        ("pause-follower-probe", ["waiting", "candidates except @s1", "@s1"]),
        ("kill-coordinators-probe", ["store-leader", "voter except @s1", "working", "@s1"]),
    ],
)
def test_the_failover_needs_the_affected_host_and_waits_until_old_leases_have_expired(
    name: str, steps: list[str]
) -> None:
    faults = scenario_named(name).generate(ScenarioScript(random.Random(1), context(3)))
    assert [fault.targets for fault in faults] == steps
    assert faults[1].at_s > (faults[0].for_s or 0) + LEASE_S
