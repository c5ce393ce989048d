"""Which faults the servers in pods accept."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from onethrone.extension import Named
from onethrone.harness import UsageError
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.runs.dry_run import dry_run
from onethrone.harness.runs.options import plan_of
from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.plugin import Plugin
from onethrone.plugins.attach.configuration import FoundCluster
from onethrone.plugins.attach.system import ClientsLockedOut, ConfiguredServers, RunningServer
from onethrone.plugins.kubernetes.nemesis.pod_faults import PodTraits
from onethrone.plugins.kubernetes.runs.finding import PodSystem
from onethrone.plugins.kubernetes.systems.in_pods import reworded
from tests.support.plugins import installed_plugins

TRAITS = PodTraits(is_disposable=False, liveness_s=30)


def in_pods(*plugins: str) -> PodSystem:
    plan = Plan(hosts=HostsPlan(make="lab:3"))
    found = FoundCluster(system_of(plan), ensemble_of(plan), ConfiguredServers(None, {}, {}), ())
    server = RunningServer("n1", "a pod", 1, ("x",), frozenset(), str.encode, lambda *_: "", ["true"], list, {})
    return PodSystem(found, {"n1": server}, None, TRAITS, ("kubernetes", *plugins))


def test_the_traits_of_the_pods_reach_the_schedule_generator() -> None:
    assert in_pods().profile().parts.get(PodTraits) == TRAITS
    assert in_pods().server("n1").unsupported_faults.items() >= TRAITS.unsupported.items()
    assert "delete-pod" not in in_pods().server("n1").unsupported_faults


def shredder() -> Plugin:
    empty = dict.fromkeys(("deposing", "permanent", "synonyms"), ())
    shred = type(
        "Shred",
        (type(FAULT_TYPES["pause"]),),
        {**empty, "name": "shred", "others": (FaultTemplate("shred", "leader"),)},
    )
    return Plugin(name="shredder", summary="", fault_types=(Named("shred", shred),))


def test_an_outsiders_fault_type_is_refused() -> None:
    with installed_plugins(shredder()):
        assert "is safe for servers in pods" in in_pods("shredder").server("n1").unsupported_faults["shred"]
        assert "shred" not in in_pods().server("n1").unsupported_faults


@pytest.mark.parametrize("option", ["faults", "schedule"])
def test_a_dry_run_refuses_an_outsiders_fault_type_too(option: str, tmp_path: Path) -> None:
    plan, schedule = tmp_path / "plan.toml", tmp_path / "faults.toml"
    plan.write_text('system = "etcd"\n[kubernetes]\nnamespace = "mine"\nmembers = "app=etcd"')
    schedule.write_text('fault = [{ type = "shred", targets = "leader", for = "5s" }]')
    options = {"plan": plan, option: schedule if option == "schedule" else ["shred"]}
    with installed_plugins(shredder()), ExitStack() as resources:
        with pytest.raises(UsageError, match="is safe for servers in pods"):
            dry_run(plan_of(options, resources, dry_run=True)[0])
        without, _ = plan_of({"plan": plan}, resources, dry_run=True)
        assert "shred" not in platform_traits(without).unsupported_faults


def test_an_error_about_locked_out_clients_names_the_kubernetes_table() -> None:
    error = reworded(ClientsLockedOut("TLS"))
    assert error.where == "[kubernetes]"
    assert error.remedy.endswith("--workload none.")
