"""The host's TCP and UDP sockets, as /proc/net lists them."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import struct
from collections.abc import Iterator

LINES_MAX = 10_000
PEERS_MAX = 1000
"""Maximum number of peers that are reported in a run."""
_LOCAL, _REMOTE, _STATE, _TIMER, _INODE = 1, 2, 3, 5, 9
_LISTENING = "0A"


def rows(protocol: str, folder: str = "/proc/net") -> Iterator[list[str]]:
    """The fields of each socket of "tcp" or "udp", over IPv4 and IPv6."""
    for name in (protocol, protocol + "6"):
        with (
            contextlib.suppress(OSError),
            open(os.path.join(folder, name), encoding="ascii", errors="replace") as lines,
        ):
            next(lines, "")
            for _, line in zip(range(LINES_MAX), lines):
                if len(fields := line.split()) > _TIMER:
                    yield fields


def address(end: str) -> ipaddress._BaseAddress:
    """The address in one end of a socket, such as "0100007F:1B59"."""
    words = [int(end[at : at + 8], 16) for at in range(0, end.index(":"), 8)]
    parsed = ipaddress.ip_address(struct.pack("=%dI" % len(words), *words))
    mapped = parsed.ipv4_mapped if isinstance(parsed, ipaddress.IPv6Address) else None
    return mapped or parsed


def port(end: str) -> int:
    """The port in one end of a socket."""
    return int(end.partition(":")[2], 16)


def held_by(pid: int) -> set[str]:
    """The inodes of the sockets that a process has open."""
    links = []
    with contextlib.suppress(OSError):
        for name in os.listdir("/proc/%d/fd" % pid):
            with contextlib.suppress(OSError):
                links.append(os.readlink("/proc/%d/fd/%s" % (pid, name)))
    return {link[len("socket:[") : -1] for link in links if link.startswith("socket:[")}


def serving() -> tuple[set[str], set[str]]:
    """The inodes of the sockets that wait for anybody, and those of the connections that were accepted."""
    tcp = list(rows("tcp"))
    ports = {port(row[_LOCAL]) for row in tcp if row[_STATE] == _LISTENING}
    listening = {row[_INODE] for row in [*tcp, *rows("udp")] if not port(row[_REMOTE])}
    return listening, {row[_INODE] for row in tcp if port(row[_LOCAL]) in ports} - listening


class Peers:
    """Finds out who connects to whom.  One end of a closed TCP connection stays listed for a minute."""

    def __init__(self) -> None:
        self._ports: set[int] = set()
        """Those on which somebody has ever listened."""
        self._seen: set[tuple[str, bool]] = set()

    def new(self) -> list[tuple[str, bool]]:
        """The addresses that were not seen before, each with whether it connected to us."""
        table = [*rows("tcp"), *rows("udp")]
        self._ports.update(port(row[_LOCAL]) for row in table if row[_STATE] == _LISTENING)
        ends = {
            (row[_REMOTE].partition(":")[0], port(row[_LOCAL]) in self._ports) for row in table if port(row[_REMOTE])
        }
        fresh = sorted(ends - self._seen)[: PEERS_MAX - len(self._seen)]
        self._seen.update(fresh)
        return [(str(address(remote + ":")), is_inbound) for remote, is_inbound in fresh]
