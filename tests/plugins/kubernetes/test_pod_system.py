"""Which faults the servers in pods accept."""

from __future__ import annotations

from onethrone.extension import Named
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.nemesis.fault_types.interface import FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.plugin import Plugin
from onethrone.plugins.attach.configuration import FoundCluster
from onethrone.plugins.attach.system import ConfiguredServers, RunningServer
from onethrone.plugins.kubernetes.nemesis.pod_faults import PodTraits
from onethrone.plugins.kubernetes.runs.finding import PodSystem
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


def test_an_outsiders_fault_type_is_refused() -> None:
    empty = dict.fromkeys(("deposing", "permanent", "synonyms"), ())
    shred = type(
        "Shred",
        (type(FAULT_TYPES["pause"]),),
        {**empty, "name": "shred", "others": (FaultTemplate("shred", "leader"),)},
    )
    with installed_plugins(Plugin(name="shredder", summary="", fault_types=(Named("shred", shred),))):
        assert "is safe for servers in pods" in in_pods("shredder").server("n1").unsupported_faults["shred"]
        assert "shred" not in in_pods().server("n1").unsupported_faults
