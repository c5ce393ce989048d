"""A server joins a leader because a quorum claims to follow it, without hearing from the leader itself.

When the leader's host dies, its followers notice at different times. Each hears from the others that they still follow
that leader, and joins it again just as the next follower notices. They never replace the dead leader.
"""

from __future__ import annotations

from typing import Dict

from onethrone.node.protocol.server import Server
from onethrone.node.protocol.votes import Ballot

ORIGIN = ("ZOOKEEPER-131",)
GUARANTEE = "convergence"


class LeaderOnHearsay(Server):
    """A server with the planted bug `leader-on-hearsay`."""

    def is_settled(self, votes: Dict[int, Ballot], reference: Ballot) -> bool:
        """Returns True as soon as a quorum agrees, even if the leader does not report LEADING, or was just lost."""
        return self.is_quorum(self.supporters(votes, reference))
