"""A server that has lost its leader starts the next election by voting for that leader instead of itself.

All other followers do the same. They elect the dead leader, cannot reach it, and elect it again.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-569",)
GUARANTEE = "convergence"


class VotesForTheDead(Server):
    """A server with the planted bug `votes-for-the-dead`."""

    def initial_proposal(self) -> Vote:
        """Returns a vote for the previous leader, if that was another server."""
        if self.vote.round >= 0 and self.vote.leader != self.sid:
            return Vote(self.vote.leader, self.vote.zxid, self.round, self.vote.epoch)
        return super().initial_proposal()
