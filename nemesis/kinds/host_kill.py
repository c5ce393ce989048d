"""Hosts that die with their servers."""

from __future__ import annotations

from onethrone.nemesis.kinds.backends import NFT
from onethrone.nemesis.kinds.interface import Draw, FaultTemplate, OnServers


class HostKill(OnServers):
    name = "host-kill"
    noun = "host crash"
    doc = "The server is killed, and its host falls silent, without a TCP reset."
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
