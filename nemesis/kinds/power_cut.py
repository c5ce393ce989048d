"""Hosts that lose their power."""

from __future__ import annotations

from onethrone.nemesis.kinds.interface import POWER_COMMAND, FaultTemplate, OnServers


class PowerCut(OnServers):
    name = "power-cut"
    noun = "power cut"
    doc = "The host loses its power, and what was not synced is lost; at the end it boots, and its server is started."
    needs = "power"
    effect = "down"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "follower"),)
    permanent = (FaultTemplate(name, ""),)
    by_default = False
    conflicts = {
        "disk-full": "for disk-full a run keeps the servers' data in memory, where a power cut takes all of it"
    }
    whole_host = True
    style = "down"
    request = {"do": "power-off", "by": POWER_COMMAND}
    start_verbs = ("dies in a power cut", "die in a power cut")
