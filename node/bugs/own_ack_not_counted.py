"""A leader does not count its own acknowledgment of a proposal.

While everybody is there, the followers are a quorum.  With a bare majority it still leads, and commits nothing.
"""

from __future__ import annotations

from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("Ongaro: Consensus: Bridging Theory and Practice (2014), chapter 10",)
GUARANTEE = "availability"


class Bug(Server):
    def on_ack(self, leading: LeaderState, sid: int, zxid: int) -> None:
        if sid != self.sid:
            super().on_ack(leading, sid, zxid)
