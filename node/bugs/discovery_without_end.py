"""An elected server waits for followers with no timeout, even after they have joined another leader."""

from __future__ import annotations

from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1191", "camunda/camunda#1068")
GUARANTEE = "convergence"


class Bug(Server):
    def on_leader_timer(self) -> None:
        if self.leading is not None:
            self.leading.deadline = self.now + self.init_limit
        super().on_leader_timer()
