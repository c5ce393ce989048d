"""The last message is not resent after a reconnect, so a vote sent on a broken connection is lost.

The server relies on TCP for delivery, and waits a minute before it resends a vote.
"""

from __future__ import annotations

from typing import Optional

from onethrone.node.protocol.connections import Peer
from onethrone.node.protocol.core import MS
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Notification

ORIGIN = ("ZOOKEEPER-481",)
GUARANTEE = "convergence"


class LastMessageNotResent(Server):
    """A server with the planted bug `last-message-not-resent`."""

    def first_message(self, sid: int, peer: Peer) -> Optional[Notification]:
        """Returns only the queued notification, if any, and never repeats one that was sent."""
        return peer.queued

    def first_interval(self) -> int:
        """Returns one minute, in ns, as the delay before a vote is resent."""
        return 60_000 * MS
