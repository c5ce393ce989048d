"""Finds out when this host will next retransmit on its TCP connections.

While packets are dropped, TCP retransmits unacknowledged data, and doubles its timeout with each try. So after a long
partition ends, a connection may stay silent for as long again. Whatever depends on that connection, such as ZooKeeper's
election, then waits for TCP and not for the network. The host reports these timers as evidence when a fault ends.

/proc/net/tcp has a line for each connection. Its field `tr:tm->when` is the timer and its remaining ticks, in
hexadecimal; timer 1 is the retransmit timer. Addresses are 32-bit words in the machine's byte order:

      sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt ...
       3: 01002A0A:0F30 02002A0A:A1B2 01 00000041:00000000 01:00000730 00000007 ...
"""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterable

from onethrone.nemesis.injector.server import sockets

REPORTED_MIN_MS = 5000
"""A shorter backoff is normal after a partition, and the deadlines of guarantees allow for it."""
_RETRY_TIMERS = ("01", "04")
"""The retransmit timer, and the probe timer, which takes its place if the sender's own firewall drops the data."""


def long_backoffs(addresses: Iterable[str], folder: str = "/proc/net") -> dict[str, int]:
    """Returns the milliseconds until the next retransmit to these addresses, if at least REPORTED_MIN_MS.

    The keys look like "10.42.0.2:3888". They have the lower of the connection's two ports, which is the listening one.
    """
    peers = {ipaddress.ip_address(address) for address in addresses}
    backoffs: dict[str, int] = {}
    for fields in sockets.rows("tcp", folder):
        timer, _, ticks = fields[5].partition(":")
        if timer not in _RETRY_TIMERS:
            continue
        peer = sockets.address(fields[2])
        left_ms = int(ticks, 16) * 1000 // os.sysconf("SC_CLK_TCK")
        if peer in peers and left_ms >= REPORTED_MIN_MS:
            host = "[%s]" % peer if peer.version == 6 else str(peer)
            text = "%s:%d" % (host, min(map(sockets.port, fields[1:3])))
            backoffs[text] = max(left_ms, backoffs.get(text, 0))
    return backoffs
