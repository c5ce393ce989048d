"""A server does not count its own vote.

While all servers are up, the others' votes are enough. With a bare majority, no server ever counts a quorum.
"""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("vesoft-inc/nebula#3415",)
GUARANTEE = "convergence"


class OwnVoteNotCounted(Server):
    """A server with the planted bug `own-vote-not-counted`."""

    def count_own_vote(self) -> None:
        """Does nothing, so the server's own vote is missing from its count."""
        return
