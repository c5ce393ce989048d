"""A leader does not check whether a follower is ahead of it, and truncates that follower's log."""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-335", "Junqueira, Reed, Serafini: Zab (DSN 2011), section IV")
GUARANTEE = "leader-history"


class AheadFollowerAccepted(Server):
    """A server with the planted bug `ahead-follower-accepted`."""

    def is_ahead(self, leading: LeaderState, epoch: int, zxid: int) -> bool:
        """Returns False even if the learner's history is newer than the leader's."""
        return False
