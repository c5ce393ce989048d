"""A server votes with its last applied transaction instead of its last logged transaction.

What is logged and not known to be committed is forgotten in the vote; after a restart that is everything.  A server
with less can win, and discovery then refuses it, round after round.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-2845", "ZOOKEEPER-596")
GUARANTEE = "convergence"


class Bug(Server):
    def initial_proposal(self) -> Vote:
        own = super().initial_proposal()
        return Vote(own.leader, self.database.committed_zxid, own.round, own.epoch)
