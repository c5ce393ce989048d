"""Half of the voters, rounded down, count as a quorum.

Two of five servers can elect a leader while the other three have their own. One server of three can elect itself.
"""

from __future__ import annotations

from typing import Collection

from onethrone.node.protocol.server import Server

ORIGIN = ("the off-by-one of QuorumMaj.containsQuorum, written as >= with integer division",)
GUARANTEE = "evidence"


class HalfQuorum(Server):
    """A server with the planted bug `half-quorum`."""

    def is_quorum(self, sids: Collection[int]) -> bool:
        """Returns True if `sids` contains at least half of the voters, rounded down."""
        return len(self.voters.intersection(sids)) >= max(1, len(self.voters) // 2)
