"""A new leader picks an epoch above its followers' accepted epochs, but may reuse its own accepted epoch.

Equal is taken for above.  If the leader promised that epoch to another leader, which its followers know nothing of, the
epoch has two.  (ZooKeeper's mistake was with the followers' epochs; of them, whoever promised before answers -1.)
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1343",)
GUARANTEE = "unique-leader"


class Bug(Server):
    def on_accepted_epoch(self, leading: LeaderState, sid: int, accepted: int) -> None:
        super().on_accepted_epoch(leading, sid, accepted - 1 if sid == self.sid else accepted)
