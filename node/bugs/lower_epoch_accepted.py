"""A follower accepts any epoch that its leader proposes, even if it has already promised a higher epoch.

The correct leader steps down for such a follower, which would hide the bug. This one keeps leading, as ZooKeeper does.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("vesoft-inc/nebula#685", "ZOOKEEPER-335")
GUARANTEE = "epochs"
RARE = True


class LowerEpochAccepted(Server):
    """A server with the planted bug `lower-epoch-accepted`."""

    def may_promise(self, epoch: int) -> bool:
        """Returns True even for an epoch below the accepted epoch."""
        return True

    def is_shut_out(self, leading: LeaderState, sid: int, accepted: int) -> bool:
        """Returns False, so the leader does not step down for a learner with a higher epoch."""
        return False
