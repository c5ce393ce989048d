"""Hosts that die with their servers."""

from __future__ import annotations

from onethrone.nemesis.kinds.interface import FaultTemplate, OnServers


class HostKill(OnServers):
    name = "host-kill"
    noun = "host crash"
    doc = (
        "The host dies: its packets vanish without a TCP reset, and its server is killed. The server restarts when "
        "the fault ends."
    )
    needs = "nft"
    effect = "down"
    deposing = (FaultTemplate(name, "leader", rank=3),)
    others = (FaultTemplate(name, "previous-leader"), FaultTemplate(name, "follower"))
    permanent = (FaultTemplate(name, "", rank=2),)
    outlasts = True
    simplicity = 4
    style = "down"
    request = {"do": "kill", "how": "kill", "isolate": True}
    start_verbs = ("dies with its host", "die with their hosts")
