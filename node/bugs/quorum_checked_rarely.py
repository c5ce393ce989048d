"""A leader checks its quorum only every twenty ticks, long after its followers have elected a new leader."""

from __future__ import annotations

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("sofastack/sofa-jraft#34", "hashicorp/raft#108", "tikv/tikv#964")
GUARANTEE = "stepping-down"


class QuorumCheckedRarely(Server):
    """A server with the planted bug `quorum-checked-rarely`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.ticks = 0

    def check_quorum(self, leading: LeaderState) -> None:
        """Checks the quorum on every twentieth call only."""
        self.ticks += 1
        if self.ticks % 20 == 0:
            super().check_quorum(leading)
