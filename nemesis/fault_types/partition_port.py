"""A partition of a single port. It is a separate fault type so that users can select it for random faults."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.interface import PORT, DefaultUse, FaultTemplate, OnLinks, Params


class PartitionPort(OnLinks):
    name = "partition-port"
    noun = "port partition"
    link_state = "blocked"
    healed_state = "restored"
    doc = "A partition that blocks only one port."
    params = {"port": PORT._replace(optional=False)}
    others = (
        FaultTemplate(name, "leader", "deaf"),
        FaultTemplate(name, "leader", "isolate"),
        FaultTemplate(name, "leader", "link"),
        FaultTemplate(name, "follower", "isolate"),
        FaultTemplate(name, "", "shatter", 0.2, 0.6),
    )
    style = "partition"
    default_use = DefaultUse.CAMPAIGNS
    simulation = "PartitionPort"

    def link(self, params: Params) -> Params:
        return {"drop": True}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        """Picks a port of the simulated servers. A run on hosts replaces it with one of its own system's ports."""
        return {"port": rng.choice((2888, 3888))}

    def simulation_of(self, params: Params) -> str:
        return self.simulation
