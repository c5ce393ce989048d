"""The current epoch is kept only in memory, so a restarted server uses the epoch of its last transaction instead.

An epoch in which nothing was written is forgotten.
"""

from __future__ import annotations

from typing import Tuple

from onethrone.node.protocol.core import epoch_of
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1653", "wenweihu86/raft-java#57")
GUARANTEE = "epochs"


class CurrentEpochInMemory(Server):
    """A server with the planted bug `current-epoch-in-memory`."""

    def recovered_epochs(self, durable: Durable) -> Tuple[int, int]:
        """Returns the stored accepted epoch, and the last zxid's epoch as the current epoch."""
        return durable.accepted_epoch, epoch_of(self.database.last_zxid)
