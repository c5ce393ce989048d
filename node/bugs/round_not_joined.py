"""A server stays in its own election round instead of joining a later round.

Votes of different rounds do not count together, so servers that have held different numbers of elections never agree.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Notification

ORIGIN = ("ZOOKEEPER-275",)
GUARANTEE = "convergence"


class RoundNotJoined(Server):
    """A server with the planted bug `round-not-joined`."""

    def on_looking_vote(self, sid: int, n: Notification) -> None:
        """Handles a LOOKING server's vote, but ignores it if it is from a later round."""
        if n.round <= self.round:
            super().on_looking_vote(sid, n)
