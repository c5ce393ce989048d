"""When this host will try again to reach others over the TCP connections that it has.

While packets are dropped, TCP sends what was not acknowledged again, after a time that doubles with each try.  So when
a long partition ends, a connection may stay silent for as long again.  Whoever waits for it (ZooKeeper's election does)
waits for that, and not for the network: what the host says when a fault ends is evidence of it.

/proc/net/tcp has a line for each connection.  Its field `tr:tm->when` is the timer and its ticks left, in hexadecimal;
timer 1 is that of sending again.  Addresses are words of 32 bits in the machine's own order of bytes:

      sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt ...
       3: 01002A0A:0F30 02002A0A:A1B2 01 00000041:00000000 01:00000730 00000007 ...
"""

from __future__ import annotations

import ipaddress
import os
import struct
from typing import Dict, Iterable, List

LINES_MAX = 10_000
WORTH_MS = 5000
"""A shorter time than this, in milliseconds, is usual after a partition, and within the bounds of what is promised."""
_SEND_AGAIN = "01"


def later(addresses: Iterable[str], folder: str = "/proc/net") -> Dict[str, int]:
    """By address and port ("10.42.0.2:3888"), milliseconds until the next try, where they are many.

    Of a connection's two ports the lower one is named: it is the one on which somebody listens.
    """
    wanted = {ipaddress.ip_address(address) for address in addresses}
    found: Dict[str, int] = {}
    for name in ("tcp", "tcp6"):
        for fields in _connections(os.path.join(folder, name)):
            timer, _, ticks = fields[5].partition(":")
            if timer != _SEND_AGAIN:
                continue
            peer = _address(fields[2].partition(":")[0])
            left_ms = int(ticks, 16) * 1000 // os.sysconf("SC_CLK_TCK")
            if peer in wanted and left_ms >= WORTH_MS:
                port = min(int(end.partition(":")[2], 16) for end in fields[1:3])
                text = "%s:%d" % ("[%s]" % peer if peer.version == 6 else peer, port)
                found[text] = max(left_ms, found.get(text, 0))
    return found


def _connections(path: str) -> Iterable[List[str]]:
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
    found = ipaddress.ip_address(struct.pack("=%dI" % len(words), *words))
    mapped = found.ipv4_mapped if isinstance(found, ipaddress.IPv6Address) else None
    return mapped or found
