"""A follower replies to LEADERINFO right away, but only stores the accepted epoch once it has the leader's history.

If it crashes in between, it has promised an epoch that it knows nothing of.
"""

from __future__ import annotations

from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("NodeDB-Lab/nodedb#161", "ZOOKEEPER-1291")
GUARANTEE = "stored"


class Bug(Server):
    def promise_epoch(self, epoch: int) -> int:
        if epoch == self.accepted_epoch:
            return -1
        self.accepted_epoch = epoch
        return self.current_epoch

    def on_new_leader(self, learning: LearnerState, zxid: int) -> None:
        self.store_accepted_epoch(self.accepted_epoch)
        super().on_new_leader(learning, zxid)
