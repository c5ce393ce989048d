"""After truncating its log, a server keeps writing at the old file offset, and loses those writes on restart."""

from __future__ import annotations

from typing import List

from onethrone.node.config import ServerConfig
from onethrone.node.protocol.events import AppendTxns, Durable, Effect, TruncateLog
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1489",)
GUARANTEE = "durability"


class LogLostAfterTrunc(Server):
    """A server with the planted bug `log-lost-after-trunc`."""

    def __init__(self, config: ServerConfig, durable: Durable) -> None:
        super().__init__(config, durable)
        self.truncated = False

    def take_effects(self) -> List[Effect]:
        """Returns the step's effects, without any log append that follows the first truncation."""
        effects = []
        for effect in super().take_effects():
            self.truncated = self.truncated or isinstance(effect, TruncateLog)
            if not (self.truncated and isinstance(effect, AppendTxns)):
                effects.append(effect)
        return effects
