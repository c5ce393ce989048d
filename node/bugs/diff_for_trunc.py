"""A leader sends DIFF instead of TRUNC to a follower that has transactions the leader does not have."""

from __future__ import annotations

from typing import Tuple

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import DIFF, TRUNC

ORIGIN = ("ZOOKEEPER-1154", "ZOOKEEPER-1156")
GUARANTEE = "durability"


class DiffForTrunc(Server):
    """A server with the planted bug `diff-for-trunc`."""

    def choose_sync(self, leading: LeaderState, theirs: int) -> Tuple[int, int]:
        """Returns DIFF wherever the correct synchronization method is TRUNC."""
        kind, zxid = super().choose_sync(leading, theirs)
        return (DIFF, theirs) if kind == TRUNC else (kind, zxid)
