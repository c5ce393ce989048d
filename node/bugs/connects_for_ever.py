"""A learner tries to connect to the elected leader with no timeout, even if that leader is gone."""

from __future__ import annotations

from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-3398",)
GUARANTEE = "convergence"


class ConnectsForEver(Server):
    """A server with the planted bug `connects-for-ever`."""

    def dial_leader(self, learning: LearnerState) -> None:
        """Dials the leader, and postpones the time to give up on every attempt."""
        learning.give_up_at = self.now + 100 * self.init_limit
        super().dial_leader(learning)
