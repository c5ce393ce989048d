"""Only the leader updates its vote with the newly established epoch. Its followers keep reporting the old epoch.

A server that joins later never sees a quorum of equal votes, unless the followers alone form a quorum.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import LEADING

ORIGIN = ("ZOOKEEPER-1732", "ZOOKEEPER-1805", "ZOOKEEPER-1817")
GUARANTEE = "convergence"


class ElectionVoteNotUpdated(Server):
    """A server with the planted bug `election-vote-not-updated`."""

    def update_election_vote(self, epoch: int) -> None:
        """Puts the new epoch into the vote on the leader only."""
        if self.role == LEADING:
            super().update_election_vote(epoch)
