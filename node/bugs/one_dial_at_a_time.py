"""Connections to peers are opened one at a time, each with the operating system's two-minute timeout.

One host that drops packets keeps a restarted server from dialing all the others.
"""

from __future__ import annotations

from typing import Optional

from onethrone.node.protocol.connections import Peer
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Address

ORIGIN = ("ZOOKEEPER-822", "ZOOKEEPER-3756")
GUARANTEE = "convergence"


class OneDialAtATime(Server):
    """A server with the planted bug `one-dial-at-a-time`."""

    def dial(self, sid: int, peer: Peer, address: Optional[Address] = None) -> None:
        """Dials a peer with a two-minute timeout, unless a dial to any peer is in progress."""
        self.dial_timeout_ms = 120_000
        if not self.dials:
            super().dial(sid, peer, address)
