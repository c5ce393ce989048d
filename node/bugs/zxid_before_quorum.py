"""A new leader counts its new epoch as part of its history before a quorum has promised that epoch.

If nobody follows it, its vote beats those of servers that hold committed transactions of an earlier epoch.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-790",)
GUARANTEE = "durability"
RARE = True


class ZxidBeforeQuorum(Server):
    """A server with the planted bug `zxid-before-quorum`."""

    def propose_epoch(self, leading: LeaderState) -> None:
        """Prematurely stores the new epoch as the current epoch, then proposes it."""
        self.store_accepted_epoch(leading.epoch)
        self.store_current_epoch(leading.epoch)
        super().propose_epoch(leading)
