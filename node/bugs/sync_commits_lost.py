"""A follower logs the transactions that are committed while it synchronizes, but never applies them."""

from __future__ import annotations

from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1264", "ZOOKEEPER-1551")
GUARANTEE = "durability"


class SyncCommitsLost(Server):
    """A server with the planted bug `sync-commits-lost`."""

    def on_up_to_date(self, learning: LearnerState) -> None:
        """Marks the whole log as applied without applying it, then starts to serve."""
        self.database.applied = len(self.database.log)
        super().on_up_to_date(learning)
