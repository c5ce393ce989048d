"""A follower drops proposals that arrive between NEWLEADER and UPTODATE, which leaves a gap in its log."""

from __future__ import annotations

from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import PROPOSAL, QuorumPacket

ORIGIN = ("ZOOKEEPER-962",)
GUARANTEE = "durability"


class ProposalsLostInSync(Server):
    """A server with the planted bug `proposals-lost-in-sync`."""

    def on_sync_packet(self, learning: LearnerState, packet: QuorumPacket) -> None:
        """Handles a packet during synchronization, but drops any PROPOSAL after NEWLEADER."""
        if packet.type != PROPOSAL or not learning.synced:
            super().on_sync_packet(learning, packet)
