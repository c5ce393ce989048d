"""Hosts that stand still, with all that runs on them."""

from __future__ import annotations

from onethrone.nemesis.kinds.base import OUTSIDE, Card, OnServers


class Freeze(OnServers):
    name = "freeze"
    doc = "The whole host stands still, as a virtual machine that is moved; it continues at the end, without the time."
    needs = "freeze"
    effect = "paused"
    deposing = (Card(name, "leader"),)
    others = (Card(name, "follower"), Card(name, "minority"))
    for_good = (Card(name, ""),)
    by_default = False
    outside = True
    look = "paused"
    order = {"do": "freeze", "by": OUTSIDE}
    begun = ("stands still with its host", "stand still with their hosts")
    over = ("goes on", "go on")
