"""What was written to a connection that broke is lost: a new connection does not begin with the last message.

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
