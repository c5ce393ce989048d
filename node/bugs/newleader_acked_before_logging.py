"""A follower acknowledges NEWLEADER immediately, but only logs the leader's history with the next proposal.

Its current epoch is on disk, but the history is not. After a crash, it reports an epoch whose transactions it lost.
"""

from __future__ import annotations

from typing import Tuple

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.core import BROADCAST
from onethrone.node.protocol.events import AppendTxns, Durable
from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Txn

ORIGIN = ("ZOOKEEPER-3911", "ZOOKEEPER-4262")
GUARANTEE = "durability"
RARE = True


class NewleaderAckedBeforeLogging(Server):
    """A server with the planted bug `newleader-acked-before-logging`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.unlogged: Tuple[Txn, ...] = ()

    def adopt_history(self, learning: LearnerState) -> None:
        """Adopts the leader's history in memory, but postpones appending it on disk."""
        self.log_late()
        super().adopt_history(learning)
        last = self.out[-1] if self.out else None
        if isinstance(last, AppendTxns):
            self.out.pop()
            self.unlogged = last.txns

    def append(self, txns: Tuple[Txn, ...]) -> None:
        """Appends transactions. In the broadcast phase, first writes the postponed history."""
        if self.phase == BROADCAST:
            self.log_late()
        super().append(txns)

    def compact(self) -> None:
        """Compacts the log, unless part of the history is not on disk yet."""
        if not self.unlogged:  # a snapshot would hold them, and the log would get them once more
            super().compact()

    def log_late(self) -> None:
        """Writes the postponed transactions to the log on disk."""
        if self.unlogged:
            self.out.append(AppendTxns(self.unlogged))
            self.unlogged = ()
