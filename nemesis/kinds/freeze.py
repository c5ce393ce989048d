"""Hosts that stand still, with all that runs on them."""

from __future__ import annotations

from onethrone.nemesis.kinds.base import POWER_COMMAND, FaultTemplate, OnServers


class Freeze(OnServers):
    name = "freeze"
    doc = "The whole host stands still, as a virtual machine that is moved; it continues at the end, without the time."
    needs = "freeze"
    effect = "paused"
    deposing = (FaultTemplate(name, "leader"),)
    others = (FaultTemplate(name, "follower"), FaultTemplate(name, "minority"))
    permanent = (FaultTemplate(name, ""),)
    by_default = False
    whole_host = True
    style = "paused"
    request = {"do": "freeze", "by": POWER_COMMAND}
    start_verbs = ("stands still with its host", "stand still with their hosts")
    stop_verbs = ("goes on", "go on")
