"""Hosts that lose their power."""

from __future__ import annotations

from onethrone.nemesis.kinds.backends import POWER
from onethrone.nemesis.kinds.interface import POWER_COMMAND, Draw, FaultTemplate, OnServers


class PowerCut(OnServers):
    name = "power-cut"
    noun = "power cut"
    doc = "The host loses its power, and what was not synced is lost; at the end it boots, and its server is started."
    backends = (POWER,)
    effect = "down"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "follower"),)
    permanent = (FaultTemplate(name, ""),)
    conflicts = {
        "disk-full": "for disk-full a run keeps the servers' data in memory, where a power cut takes all of it"
    }
    request = {"do": "power-off", "by": POWER_COMMAND}
    start_verbs = ("dies in a power cut", "die in a power cut")
    drawn = Draw.SWARM_DEPOSING
    simulation = "HostKill"
    not_attached = "nobody knows how its host starts the server when it boots"
