"""A follower accepts any epoch that its leader proposes, even if it has already promised a higher epoch.

Our leader steps down for such a follower, and so would hide the bug.  Here it goes on, as ZooKeeper's does.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("vesoft-inc/nebula#685", "ZOOKEEPER-335")
GUARANTEE = "epochs"
RARE = True


class Bug(Server):
    def may_promise(self, epoch: int) -> bool:
        return True

    def is_shut_out(self, leading: LeaderState, sid: int, accepted: int) -> bool:
        return False
