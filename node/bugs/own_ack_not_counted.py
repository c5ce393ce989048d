"""A leader does not count its own acknowledgment of a proposal.

While all servers are up, the followers alone are a quorum. With a bare majority, it keeps leading but commits nothing.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("Ongaro: Consensus: Bridging Theory and Practice (2014), chapter 10",)
GUARANTEE = "availability"


class OwnAckNotCounted(Server):
    """A server with the planted bug `own-ack-not-counted`."""

    def on_ack(self, leading: LeaderState, sid: int, zxid: int) -> None:
        """Counts an acknowledgment, unless it is the leader's own."""
        if sid != self.sid:
            super().on_ack(leading, sid, zxid)
