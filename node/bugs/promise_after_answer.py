"""A follower replies to LEADERINFO right away, but only stores the accepted epoch once it has the leader's history.

If it crashes in between, it forgets that it promised the epoch.
"""

from __future__ import annotations

from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("NodeDB-Lab/nodedb#161", "ZOOKEEPER-1291")
GUARANTEE = "stored"


class PromiseAfterAnswer(Server):
    """A server with the planted bug `promise-after-answer`."""

    def promise_epoch(self, epoch: int) -> int:
        """Promises the epoch in memory only. Returns our current epoch, or -1 if already promised."""
        if epoch == self.accepted_epoch:
            return -1
        self.accepted_epoch = epoch
        return self.current_epoch

    def on_new_leader(self, learning: LearnerState, zxid: int) -> None:
        """Belatedly stores the accepted epoch, then handles NEWLEADER as usual."""
        self.store_accepted_epoch(self.accepted_epoch)
        super().on_new_leader(learning, zxid)
