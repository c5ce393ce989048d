"""Hosts that lose their power."""

from __future__ import annotations

from onethrone.nemesis.kinds.base import OUTSIDE, Card, OnServers


class PowerCut(OnServers):
    name = "power-cut"
    doc = "The host loses its power, and what was not synced is lost; at the end it boots, and its server is started."
    needs = "power"
    effect = "down"
    deposing = (Card(name, "leader"),)
    others = (Card(name, "follower"),)
    for_good = (Card(name, ""),)
    by_default = False
    apart = {"disk-full": "for disk-full a run keeps the servers' data in memory, where a power cut takes all of it"}
    outside = True
    look = "down"
    order = {"do": "power-off", "by": OUTSIDE}
    begun = ("dies in a power cut", "die in a power cut")
