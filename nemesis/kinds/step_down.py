"""Leaders that are asked to give up the lead."""

from __future__ import annotations

from onethrone.nemesis.kinds.base import Card, OnServers


class LeaderStepsDown(OnServers):
    name = "step-down"
    doc = "The server is asked to give up the lead; one that does not lead goes on as before."
    needs = "asking"
    effect = "-"
    others = (Card(name, "leader", low=0.02, high=0.1), Card(name, "elected", low=0.02, high=0.1))
    order = {"do": "ask"}
    begun = ("is asked to step down", "are asked to step down")
    over = ("may lead again", "may lead again")
