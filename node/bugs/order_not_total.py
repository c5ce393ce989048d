"""Votes are compared by server id even when their epochs differ, so each of two votes can beat the other.

A misplaced parenthesis.  It shows when two servers have the same last transaction, and the one with the higher id
missed an epoch in which nothing was written.  That one is elected again and again, and the other is ahead of it and
cannot follow.  Or they swap their votes faster and faster, until the simulator ends the run as unknown.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-1419",)
GUARANTEE = "convergence"
RARE = True


class Bug(Server):
    def better(self, a: Vote, b: Vote) -> bool:
        if a.epoch > b.epoch or (a.epoch == b.epoch and a.zxid > b.zxid):
            return True
        return a.zxid == b.zxid and a.leader > b.leader
