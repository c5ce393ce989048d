"""A follower crashes on the COMMIT of a proposal that it received while synchronizing."""

from __future__ import annotations

from typing import List

from onethrone.node.config import Config
from onethrone.node.protocol.events import Durable
from onethrone.node.protocol.learner import LearnerState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-4394",)
GUARANTEE = "no-crash"


class Bug(Server):
    def __init__(self, config: Config, durable: Durable) -> None:
        super().__init__(config, durable)
        self.no_longer_pending: List[int] = []

    def on_up_to_date(self, learning: LearnerState) -> None:
        self.no_longer_pending = list(learning.unacked)
        super().on_up_to_date(learning)

    def on_commit(self, learning: LearnerState, zxid: int) -> None:
        if zxid in self.no_longer_pending:
            raise LookupError("COMMIT of 0x%x, which is not pending" % zxid)
        super().on_commit(learning, zxid)
