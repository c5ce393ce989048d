"""A follower crashes on the COMMIT of a proposal that it received while synchronizing."""

from __future__ import annotations

from typing import List

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-4394",)
GUARANTEE = "no-crash"


class CommitAfterSyncCrashes(Server):
    """A server with the planted bug `commit-after-sync-crashes`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.no_longer_pending: List[int] = []
        """The zxids that were received during synchronization and were not committed by its end."""

    def on_commit(self, learning: LearnerState, zxid: int) -> None:
        """Raises LookupError on the COMMIT of a proposal that arrived during synchronization."""
        if zxid in self.no_longer_pending:
            raise LookupError("COMMIT of 0x%x, which is not pending" % zxid)
        super().on_commit(learning, zxid)

    def on_up_to_date(self, learning: LearnerState) -> None:
        """Remembers the proposals that are still uncommitted, then finishes synchronizing as usual."""
        self.no_longer_pending = list(learning.unacked)
        super().on_up_to_date(learning)
