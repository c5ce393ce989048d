"""The last message is not resent after a reconnect, so a vote sent on a broken connection is lost.

TCP was relied on for delivery, and a vote is not resent within a minute.
"""

from __future__ import annotations

from typing import Optional

from onethrone.node.protocol.connections import Peer
from onethrone.node.protocol.core import MS
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Notification

ORIGIN = ("ZOOKEEPER-481",)
GUARANTEE = "convergence"


class Bug(Server):
    def first_message(self, sid: int, peer: Peer) -> Optional[Notification]:
        return peer.queued

    def first_interval(self) -> int:
        return 60_000 * MS
