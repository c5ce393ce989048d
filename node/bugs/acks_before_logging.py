"""Transactions are acknowledged as soon as they are queued, but only written to the log in batches of ten."""

from __future__ import annotations

from typing import Tuple

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import AppendTxns, Durable
from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Txn

ORIGIN = ("ZOOKEEPER-4785", "NodeDB-Lab/nodedb#161")
GUARANTEE = "durability"


class AcksBeforeLogging(Server):
    """A server with the planted bug `acks-before-logging`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.queued: Tuple[Txn, ...] = ()

    def append(self, txns: Tuple[Txn, ...]) -> None:
        """Appends transactions in memory, but writes them to disk only once ten are queued."""
        self.database.append(txns)
        self.queued += txns
        if len(self.queued) >= 10:
            self.flush()

    def flush(self) -> None:
        """Writes the queued transactions to the log on disk."""
        if self.queued:
            self.out.append(AppendTxns(self.queued))
            self.queued = ()

    def adopt_history(self, learning: LearnerState) -> None:
        """Writes the queued transactions to disk, then adopts the leader's history."""
        self.flush()
        super().adopt_history(learning)
