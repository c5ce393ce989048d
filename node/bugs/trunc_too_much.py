"""TRUNC removes one transaction too many, and the leader does not resend that transaction."""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import TRUNC

ORIGIN = ("ZOOKEEPER-1156",)
GUARANTEE = "durability"


class TruncTooMuch(Server):
    """A server with the planted bug `trunc-too-much`."""

    def sync_point(self, kind: int, zxid: int) -> int:
        """Returns the last zxid shared with the leader, but one transaction too early after TRUNC."""
        point = super().sync_point(kind, zxid)
        if kind == TRUNC and point < self.database.last_zxid:
            below = self.database.floor(point - 1)
            return point if below is None else below
        return point
