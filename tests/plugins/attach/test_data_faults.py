"""Data faults never reach an attached server."""

from __future__ import annotations

from onethrone.harness.runs.scheduling.run_schedule import usable_capabilities
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.plugins.attach.system import AttachedSystem, ConfiguredServers, RunningServer


def test_the_data_of_attached_servers_is_out_of_reach() -> None:
    nodes = Ensemble({"n1": Node("n1", 1, "10.42.0.1", "/run/onethrone")})
    theirs = RunningServer("n1", "theirs", 2, ("java",), frozenset(), str.encode, lambda *_: "", ["cat"], list, {})
    ours = registry.create("zookeeper", None, nodes)
    for system, is_refused in (
        (ours, False),
        (AttachedSystem(ours, nodes, {"n1": theirs}, ConfiguredServers(None, {"n1": 1}, {})), True),
    ):
        reasons = usable_capabilities({"n1": {}}, system)["n1"]
        assert {
            bool(reasons[fault_type.needs]) for fault_type in FAULT_TYPES.values() if fault_type.permanent_damage
        } == {is_refused}
