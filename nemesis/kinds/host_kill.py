"""Hosts that die with their servers."""

from __future__ import annotations

from onethrone.nemesis.kinds.backends import NFT
from onethrone.nemesis.kinds.interface import Draw, FaultTemplate, OnServers


class HostKill(OnServers):
    name = "host-kill"
    noun = "host crash"
    doc = (
        "The host dies: its packets vanish without a TCP reset, and its server is killed. The server restarts when "
        "the fault ends."
    )
    backends = (NFT,)
    effect = "down"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "previous-leader"), FaultTemplate(name, "follower"))
    permanent = (FaultTemplate(name, ""),)
    simplicity = 4
    request = {"do": "kill", "how": "kill", "isolate": True}
    start_verbs = ("dies with its host", "die with their hosts")
    drawn = Draw.ALWAYS
    simulation = "HostKill"
    synonyms = ("reboot",)
