"""Both epochs are kept only in memory, so a restarted server forgets its accepted epoch and its current epoch.

It promises again what it had promised to another leader, and its history counts for nothing in an election.
"""

from __future__ import annotations

from typing import Tuple

from onethrone.node.protocol.events import Durable, StoreEpoch
from onethrone.node.protocol.server import Server

ORIGIN = ("bakwc/PySyncObj#202", "NodeDB-Lab/nodedb#161", "wenweihu86/raft-java#57", "ZOOKEEPER-335")
GUARANTEE = "epochs"


class ForgetsEpoch(Server):
    """A server with the planted bug `forgets-epoch`."""

    def recovered_epochs(self, durable: Durable) -> Tuple[int, int]:
        """Returns 0 for both epochs, regardless of what is on disk."""
        self.files = {"acceptedEpoch": durable.accepted_epoch, "currentEpoch": durable.current_epoch}
        return 0, 0

    def store_accepted_epoch(self, epoch: int) -> None:
        """Sets the accepted epoch, and writes it to a file that a restart ignores."""
        self.accepted_epoch = epoch
        self.write("acceptedEpoch", epoch)

    def store_current_epoch(self, epoch: int) -> None:
        """Sets the current epoch, and writes it to a file that a restart ignores."""
        self.current_epoch = epoch
        self.write("currentEpoch", epoch)

    def write(self, name: str, epoch: int) -> None:
        """Writes an epoch file only if its value increases, so that the consistency check at startup passes."""
        if epoch > self.files[name]:
            self.files[name] = epoch
            self.out.append(StoreEpoch(name, epoch))
