"""When this host will next retransmit on its TCP connections.

While packets are dropped, TCP sends what was not acknowledged again, after a time that doubles with each try.  So when
a long partition ends, a connection may stay silent for as long again.  Whoever waits for it (ZooKeeper's election does)
waits for that, and not for the network: what the host reports when a fault ends is evidence of it.

/proc/net/tcp has a line for each connection.  Its field `tr:tm->when` is the timer and its ticks left, in hexadecimal;
timer 1 is the retransmit timer.  Addresses are words of 32 bits in the machine's own order of bytes:

      sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt ...
       3: 01002A0A:0F30 02002A0A:A1B2 01 00000041:00000000 01:00000730 00000007 ...
"""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterable

from onethrone.nemesis.injector.server import sockets

REPORTED_MIN_MS = 5000
"""A shorter time than this, in milliseconds, is usual after a partition, and within the bounds of what is promised."""
_RETRANSMIT_TIMER = "01"


def long_backoffs(addresses: Iterable[str], folder: str = "/proc/net") -> dict[str, int]:
    """By address and port ("10.42.0.2:3888"), milliseconds until the next retransmit, if that is far off.

    Of a connection's two ports the lower one is named: it is the one on which somebody listens.
    """
    peers = {ipaddress.ip_address(address) for address in addresses}
    backoffs: dict[str, int] = {}
    for fields in sockets.rows("tcp", folder):
        timer, _, ticks = fields[5].partition(":")
        if timer != _RETRANSMIT_TIMER:
            continue
        peer = sockets.address(fields[2])
        left_ms = int(ticks, 16) * 1000 // os.sysconf("SC_CLK_TCK")
        if peer in peers and left_ms >= REPORTED_MIN_MS:
            text = "%s:%d" % ("[%s]" % peer if peer.version == 6 else peer, min(map(sockets.port, fields[1:3])))
            backoffs[text] = max(left_ms, backoffs.get(text, 0))
    return backoffs
