"""A leader sends a new follower committed transactions and later proposals, but not the proposals in flight."""

from __future__ import annotations

from onethrone.node.protocol.leader import LearnerHandler
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Txn

ORIGIN = ("ZOOKEEPER-1319", "ZOOKEEPER-962")
GUARANTEE = "durability"


class OutstandingNotForwarded(Server):
    """A server with the planted bug `outstanding-not-forwarded`."""

    def send_proposal(self, conn: int, handler: LearnerHandler, txn: Txn, data: bytes) -> None:
        """Sends a proposal, except during the follower's initial synchronization."""
        if handler.forwarding:
            super().send_proposal(conn, handler, txn, data)
