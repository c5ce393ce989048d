"""An elected server waits for followers with no timeout, even after they have joined another leader."""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1191", "camunda/camunda#1068")
GUARANTEE = "convergence"


class DiscoveryWithoutEnd(Server):
    """A server with the planted bug `discovery-without-end`."""

    def on_leader_timer(self) -> None:
        """Postpones the deadline for reaching a quorum each time, so that it never expires."""
        if self.leading is not None:
            self.leading.deadline = self.now + self.init_limit
        super().on_leader_timer()
