"""Links that drop everything."""

from __future__ import annotations

from typing import Any

from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnLinks, Params


class Partition(OnLinks):
    name = "partition"
    doc = "Packets between servers are dropped. The shape selects which links are affected."
    effect = "drops"
    link_state = "blocked"
    healed_state = "restored"
    deposing = (
        FaultTemplate(name, "leader", "isolate"),
        FaultTemplate(name, "majority-without-leader", "split"),
    )
    others = (
        FaultTemplate(name, "", "halves"),
        FaultTemplate(name, "", "majorities-ring"),
        FaultTemplate(name, "leader", "bridge"),
        FaultTemplate(name, "random", "bridge"),
        FaultTemplate(name, "leader", "one-way"),
        FaultTemplate(name, "leader", "deaf"),
        FaultTemplate(name, "leader", "mute"),
        FaultTemplate(name, "follower", "isolate"),
        FaultTemplate(name, "majority-with-leader", "split"),
        FaultTemplate(name, "", "shatter", 0.2, 0.6),
    )
    permanent = (FaultTemplate(name, "", "isolate"),)
    simplicity = 2
    default_use = DefaultUse.ALWAYS
    simulation = "Partition"
    synonyms = ("isolate",)

    def link(self, params: Params) -> dict[str, Any]:
        return {"drop": True}

    def simulation_of(self, params: Params) -> str:
        return "PartitionPort" if "port" in params else self.simulation
