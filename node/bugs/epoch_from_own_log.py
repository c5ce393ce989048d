"""A new leader uses its last transaction's epoch plus one, without asking a quorum to promise that epoch.

ZooKeeper before 3.4.  A leader that wrote nothing in its epoch leaves no trace of it; the next one takes it again.
"""

from __future__ import annotations

from onethrone.node.protocol.core import epoch_of
from onethrone.node.protocol.leader import LeaderState
from onethrone.node.protocol.server import Server

ORIGIN = ("ZOOKEEPER-335", "ZOOKEEPER-1081", "ZOOKEEPER-1082")
GUARANTEE = "unique-leader"


class Bug(Server):
    def on_accepted_epoch(self, leading: LeaderState, sid: int, accepted: int) -> None:
        super().on_accepted_epoch(leading, sid, epoch_of(self.database.last_zxid))

    def may_promise(self, epoch: int) -> bool:
        return True

    def promise_epoch(self, epoch: int) -> int:
        self.store_accepted_epoch(epoch)
        return self.current_epoch
