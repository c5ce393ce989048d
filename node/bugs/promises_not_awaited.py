"""A leader does not wait for promises, because it checks a flag that the previous step has already set."""

from __future__ import annotations

from onethrone.node.protocol.core import DISCOVERY
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1192",)
GUARANTEE = "evidence"


class PromisesNotAwaited(Server):
    """A server with the planted bug `promises-not-awaited`."""

    def on_epoch_ack(self, leading: LeaderState, sid: int, epoch: int, zxid: int) -> None:
        """Counts a promise, then establishes the leadership even without a quorum."""
        super().on_epoch_ack(leading, sid, epoch, zxid)
        if self.phase == DISCOVERY:
            self.establish(leading)
