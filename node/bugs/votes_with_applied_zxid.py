"""A server votes with its last applied transaction instead of its last logged transaction.

The vote omits logged transactions that are not known to be committed. After a restart, that is the whole log. A server
with a shorter history can win, and then fails in discovery, round after round.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Vote

ORIGIN = ("ZOOKEEPER-2845", "ZOOKEEPER-596")
GUARANTEE = "convergence"


class VotesWithAppliedZxid(Server):
    """A server with the planted bug `votes-with-applied-zxid`."""

    def initial_proposal(self) -> Vote:
        """Returns the server's first vote, with its last committed zxid instead of its last logged."""
        own = super().initial_proposal()
        return Vote(own.leader, self.database.committed_zxid, own.round, own.epoch)
