"""A new leader picks an epoch above its followers' accepted epochs, but may reuse its own accepted epoch.

If the leader had promised that epoch to another leader, unknown to its followers, the epoch has two leaders.
(ZooKeeper made this mistake with the followers' epochs, but a follower that has promised before answers -1.)
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1343",)
GUARANTEE = "unique-leader"


class EpochNotAboveOwn(Server):
    """A server with the planted bug `epoch-not-above-own`."""

    def on_accepted_epoch(self, leading: LeaderState, sid: int, accepted: int) -> None:
        """Counts a server's accepted epoch, but understates the leader's own by one."""
        super().on_accepted_epoch(leading, sid, accepted - 1 if sid == self.sid else accepted)
