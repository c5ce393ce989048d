"""Votes are compared by server id even when their epochs differ, so each of two votes can beat the other.

The cause was a misplaced parenthesis. It matters when two servers have the same last transaction, and the server with
the higher id missed an epoch without writes. That server is elected again and again, but the other is ahead of it and
cannot follow. Or they swap their votes faster and faster, until the simulator ends the run as inconclusive.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-1419",)
GUARANTEE = "convergence"
RARE = True


class OrderNotTotal(Server):
    """A server with the planted bug `order-not-total`."""

    def is_better_vote(self, a: Vote, b: Vote) -> bool:
        """Returns True if vote `a` beats `b`, breaking zxid ties by id even if `a` has the older epoch."""
        if a.epoch > b.epoch or (a.epoch == b.epoch and a.zxid > b.zxid):
            return True
        return a.zxid == b.zxid and a.leader > b.leader
