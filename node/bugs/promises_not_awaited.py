"""The wait for the promises checks the flag of the previous wait, which is set: nobody's promise is awaited."""

from __future__ import annotations

from onethrone.node.protocol.core import DISCOVERY
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-1192",)
GUARANTEE = "evidence"


class Bug(Server):
    def on_epoch_ack(self, leading: LeaderState, sid: int, epoch: int, zxid: int) -> None:
        super().on_epoch_ack(leading, sid, epoch, zxid)
        if self.phase == DISCOVERY:
            self.establish(leading)
