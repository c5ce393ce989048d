"""A leader proposes its epoch right away, but only stores it after a quorum has promised it.

If it crashes in between, it may propose the same epoch again, to others.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import LEADING

ORIGIN = ("ZOOKEEPER-1291",)
GUARANTEE = "epochs"


class ProposedBeforeStored(Server):
    """A server with the planted bug `proposed-before-stored`."""

    def store_accepted_epoch(self, epoch: int) -> None:
        """Stores the accepted epoch, but only in memory if this server is the leader."""
        if self.role == LEADING:
            self.accepted_epoch = epoch
        else:
            super().store_accepted_epoch(epoch)

    def establish(self, leading: LeaderState) -> None:
        """Belatedly stores the accepted epoch, then becomes the established leader."""
        super().store_accepted_epoch(leading.epoch)
        super().establish(leading)
