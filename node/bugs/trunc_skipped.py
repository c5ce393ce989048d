"""A follower fails to truncate its log but reports success, and then serves uncommitted data."""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import DIFF, TRUNC

ORIGIN = ("ZOOKEEPER-3701",)
GUARANTEE = "durability"


class TruncSkipped(Server):
    """A server with the planted bug `trunc-skipped`."""

    def sync_point(self, kind: int, zxid: int) -> int:
        """Returns the last zxid shared with the leader, treating TRUNC as DIFF so that nothing is removed."""
        return super().sync_point(DIFF if kind == TRUNC else kind, zxid)
