"""Servers that are killed."""

from __future__ import annotations

from onethrone.nemesis.kinds.interface import Draw, FaultTemplate, OnServers


class Kill(OnServers):
    name = "kill"
    doc = "The server is killed (SIGKILL) and started again at the end."
    effect = "down"
    deposing = (FaultTemplate(name, "leader"), FaultTemplate(name, "majority-with-leader"))
    others = (
        FaultTemplate(name, "follower", low=0.1),
        FaultTemplate(name, "previous-leader", low=0.1),
        FaultTemplate(name, "elected", low=0.1),
        FaultTemplate(name, "all", low=0.1, high=0.4),
    )
    permanent = (FaultTemplate(name, ""),)
    simplicity = 0
    request = {"do": "kill", "how": "kill"}
    start_verbs = ("is killed", "are killed")
    drawn = Draw.ALWAYS
    simulation = "Kill"
    synonyms = ("crash",)
