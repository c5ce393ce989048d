"""The accepted epoch is kept only in memory, so a restarted server forgets promises made after its current epoch."""

from __future__ import annotations

from typing import Tuple

from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.server import Server

ORIGIN = ("NodeDB-Lab/nodedb#161", "ktoso/akka-raft#62")
GUARANTEE = "epochs"


class AcceptedEpochInMemory(Server):
    """A server with the planted bug `accepted-epoch-in-memory`."""

    def recovered_epochs(self, durable: Durable) -> Tuple[int, int]:
        """Returns the stored current epoch as both epochs, ignoring the stored accepted epoch."""
        return durable.current_epoch, durable.current_epoch
