"""A leader counts promises from an earlier attempt to lead, which were for a different epoch."""

from __future__ import annotations

from typing import Dict, Tuple

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("eliben/raft#27", "xnnyygn/xraft#33")
GUARANTEE = "unique-leader"


class StalePromisesCounted(Server):
    """A server with the planted bug `stale-promises-counted`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.promises: Dict[int, Tuple[int, int]] = {}
        """Every promise that this process ever got."""

    def on_epoch_ack(self, leading: LeaderState, sid: int, epoch: int, zxid: int) -> None:
        """Counts a promise together with all promises from earlier attempts to lead."""
        self.promises[sid] = (epoch, zxid)
        leading.epoch_acks = self.promises
        super().on_epoch_ack(leading, sid, epoch, zxid)
