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
import struct
from collections.abc import Iterable

LINES_MAX = 10_000
REPORTED_MIN_MS = 5000
"""A shorter time than this, in milliseconds, is usual after a partition, and within the bounds of what is promised."""
_RETRANSMIT_TIMER = "01"


def long_backoffs(addresses: Iterable[str], folder: str = "/proc/net") -> dict[str, int]:
    """By address and port ("10.42.0.2:3888"), milliseconds until the next retransmit, if that is far off.

    Of a connection's two ports the lower one is named: it is the one on which somebody listens.
    """
    peers = {ipaddress.ip_address(address) for address in addresses}
    backoffs: dict[str, int] = {}
    for name in ("tcp", "tcp6"):
        for fields in _connections(os.path.join(folder, name)):
            timer, _, ticks = fields[5].partition(":")
            if timer != _RETRANSMIT_TIMER:
                continue
            peer = _address(fields[2].partition(":")[0])
            left_ms = int(ticks, 16) * 1000 // os.sysconf("SC_CLK_TCK")
            if peer in peers and left_ms >= REPORTED_MIN_MS:
                port = min(int(end.partition(":")[2], 16) for end in fields[1:3])
                text = "%s:%d" % ("[%s]" % peer if peer.version == 6 else peer, port)
                backoffs[text] = max(left_ms, backoffs.get(text, 0))
    return backoffs


def _connections(path: str) -> Iterable[list[str]]:
    try:
        with open(path, encoding="ascii", errors="replace") as lines:
            next(lines, "")
            for _, line in zip(range(LINES_MAX), lines):
                fields = line.split()
                if len(fields) > 5:
                    yield fields
    except OSError:
        return


def _address(text: str) -> ipaddress._BaseAddress:
    words = [int(text[at : at + 8], 16) for at in range(0, len(text), 8)]
    address = ipaddress.ip_address(struct.pack("=%dI" % len(words), *words))
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address
