"""Only the leader updates its vote with the newly established epoch. Its followers keep reporting the old epoch.

A server that comes later never sees a quorum of equal votes, unless the followers alone are one.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import LEADING

ORIGIN = ("ZOOKEEPER-1732", "ZOOKEEPER-1805", "ZOOKEEPER-1817")
GUARANTEE = "convergence"


class Bug(Server):
    def update_election_vote(self, epoch: int) -> None:
        if self.role == LEADING:
            super().update_election_vote(epoch)
