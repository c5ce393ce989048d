"""A new leader uses its last transaction's epoch plus one, without asking a quorum to promise that epoch.

ZooKeeper did this before 3.4. An epoch without writes leaves no trace in the log, so the next leader reuses it.
"""

from __future__ import annotations

from onethrone.node.protocol.core import epoch_of
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-335", "ZOOKEEPER-1081", "ZOOKEEPER-1082")
GUARANTEE = "unique-leader"


class EpochFromOwnLog(Server):
    """A server with the planted bug `epoch-from-own-log`."""

    def on_accepted_epoch(self, leading: LeaderState, sid: int, accepted: int) -> None:
        """Counts a server's report, but replaces its accepted epoch with the epoch of our last zxid."""
        super().on_accepted_epoch(leading, sid, epoch_of(self.database.last_zxid))

    def may_promise(self, epoch: int) -> bool:
        """Returns True even for an epoch below the accepted epoch."""
        return True

    def promise_epoch(self, epoch: int) -> int:
        """Stores the epoch and returns our current epoch, even if the epoch was promised before."""
        self.store_accepted_epoch(epoch)
        return self.current_epoch
