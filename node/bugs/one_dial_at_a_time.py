"""Connections to peers are opened one at a time, each with the operating system's two-minute timeout.

One host that swallows packets keeps a restarted server from dialing all the others.
"""

from __future__ import annotations

from typing import Optional

from onethrone.node.protocol.connections import Peer
from onethrone.node.protocol.server import Server
from onethrone.node.wire.messages import Address

ORIGIN = ("ZOOKEEPER-822", "ZOOKEEPER-3756")
GUARANTEE = "convergence"


class Bug(Server):
    def dial(self, sid: int, peer: Peer, address: Optional[Address] = None) -> None:
        self.dial_timeout_ms = 120_000
        if not self.dials:
            super().dial(sid, peer, address)
