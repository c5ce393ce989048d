"""Removes TCP connections from the host's kernel, as `ss --kill` does (sock_diag(7)).

The model. When a process dies, its kernel goes on: it retransmits the unsent data of each connection and then a FIN,
for minutes if it has to. When a machine dies, nothing is left to do that. The peers hear nothing, and whoever sends
on an old connection after the reboot gets a reset. We imitate a dead machine with a firewall and a kill, so the kernel
has to forget those connections before the firewall goes. The resets that it sends as it forgets them are dropped.

Connections that a living process holds open are left alone. On the user's host, they belong to other programs.

Example: n1 dies for 0.2 s while n2 waits for its answer. After `forget_closed` on n1, n2 is still waiting.

A kernel without CONFIG_INET_DIAG_DESTROY cannot remove a connection.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import socket
import struct
from collections.abc import Collection, Iterator
from typing import NamedTuple, Union

from onethrone.nemesis.injector.deadlines import DEADLINES

Address = Union[ipaddress.IPv4Address, ipaddress.IPv6Address]

ANSWER_S = 2.0
"""Maximum seconds for the kernel to answer a request."""

# From linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h and net/tcp_states.h.
_NETLINK_SOCK_DIAG = 4
_ERROR, _DONE, _LIST, _DESTROY = 2, 3, 20, 21
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_HEADER = struct.Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence number, sender
_QUERY = struct.Struct("=BBxxI48s")  # inet_diag_req_v2: family, protocol, states, socket id
_SOCKET = struct.Struct("=BBxx48s16xI")  # inet_diag_msg: family, state, socket id, inode
_ENDS = struct.Struct("!HH16s16s")  # the start of a socket id: both ports and both addresses, ours first
_ESTABLISHED, _SYN_SENT, _FIN_WAIT_1, _FIN_WAIT_2, _TIME_WAIT = 1, 2, 4, 5, 6
_CLOSE_WAIT, _LAST_ACK, _CLOSING = 8, 9, 11

_DELIVERING_FIN = (_FIN_WAIT_1, _LAST_ACK, _CLOSING)
"""The states in which our end is closed, and the peer has not acknowledged that yet."""
_LINGERING = (_FIN_WAIT_2, _TIME_WAIT)
"""The states in which our end is closed, and the peer has acknowledged that."""


class _Connection(NamedTuple):
    """A TCP connection, as the kernel lists it through sock_diag."""

    family: int
    socket_id: bytes
    state: int
    is_held_open: bool
    """Whether a process has a descriptor for it."""
    local_port: int
    peer_port: int
    local_address: Address
    peer_address: Address

    @property
    def stays_on_host(self) -> bool:
        """Whether both ends of the connection are on this host."""
        return self.peer_address.is_loopback or self.peer_address == self.local_address


def forget_closed(spared_ports: Collection[int]) -> dict[str, int]:
    """Removes the connections that were closed on this host, as a reboot does. Call this while it is isolated.

    Connections on the local `spared_ports` stay. Returns the evidence: the number of connections whose close the peer
    will now never see (`connections_dropped`), and the number that we could not remove (`connections_left`).
    """

    def undelivered() -> list[_Connection]:
        closed = _connections(_DELIVERING_FIN, spared_ports)
        return [connection for connection in closed if not connection.stays_on_host]

    before = undelivered()
    # These send nothing, but they would keep a server without SO_REUSEADDR from binding its port again.
    lingering = [connection for connection in _connections(_LINGERING, spared_ports) if not connection.is_held_open]
    _abort(before + lingering)
    if not before:
        return {}
    left = {connection.socket_id for connection in before} & {connection.socket_id for connection in undelivered()}
    evidence = {"connections_dropped": len(before) - len(left)}
    if left:
        evidence["connections_left"] = len(left)
    return evidence


def abort_to(peers: Collection[Address], port: int, spared_ports: Collection[int]) -> None:
    """Aborts the TCP connections to these peers, except for connections on the local `spared_ports`.

    If `port` is not 0, aborts only connections with that port at either end.
    """
    states = (_SYN_SENT, _ESTABLISHED, _CLOSE_WAIT, _FIN_WAIT_2, *_DELIVERING_FIN)
    chosen = [connection for connection in _connections(states, spared_ports) if connection.peer_address in peers]
    if port:
        chosen = [connection for connection in chosen if port in (connection.local_port, connection.peer_port)]
    _abort(chosen)


def abort_between(peers: Collection[Address], ports: Collection[tuple[int, int]]) -> int:
    """Aborts the connections to these peers that have one of these pairs of a local and a remote port.

    Returns how many were aborted.
    """
    connections = _connections((_ESTABLISHED, _CLOSE_WAIT, *_DELIVERING_FIN), spared_ports=())
    return _abort(
        [one for one in connections if one.peer_address in peers and (one.local_port, one.peer_port) in ports]
    )


def _connections(states: Collection[int], spared_ports: Collection[int]) -> list[_Connection]:
    """Returns the host's TCP connections in these states, except for those on the local `spared_ports`.

    The list is empty if the kernel cannot list connections.
    """
    mask = sum(1 << state for state in states)
    connections: list[_Connection] = []
    for family in (socket.AF_INET, socket.AF_INET6):
        with contextlib.suppress(OSError):  # the kernel may lack IPv6, or sock_diag itself
            connections += map(_parse, _ask(_LIST, _DUMP, _QUERY.pack(family, socket.IPPROTO_TCP, mask, b"")))
    return [connection for connection in connections if connection.local_port not in spared_ports]


def _abort(connections: list[_Connection]) -> int:
    """Asks the kernel to destroy each connection, ignoring failures. Returns how many it destroyed."""
    destroyed = 0
    for connection in connections:
        query = _QUERY.pack(connection.family, socket.IPPROTO_TCP, 0, connection.socket_id)
        with contextlib.suppress(OSError):  # it has ended by itself, or the kernel cannot remove it
            _ask(_DESTROY, _ACKNOWLEDGE, query)
            destroyed += 1
    return destroyed


def _parse(message: bytes) -> _Connection:
    """Parses the kernel's `inet_diag_msg` for one connection."""
    family, state, socket_id, inode = _SOCKET.unpack_from(message)
    local_port, peer_port, local, peer = _ENDS.unpack_from(socket_id)
    return _Connection(
        family, socket_id, state, inode != 0, local_port, peer_port, _address(family, local), _address(family, peer)
    )


def _address(family: int, packed: bytes) -> Address:
    """Decodes an address from a socket id. An IPv4-mapped IPv6 address becomes an IPv4 address."""
    if family == socket.AF_INET:
        return ipaddress.IPv4Address(packed[:4])
    address = ipaddress.IPv6Address(packed)
    return address.ipv4_mapped or address


def _ask(request_type: int, flags: int, query: bytes) -> list[bytes]:
    """Sends the kernel one sock_diag request, and returns the payloads of its replies. Raises OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as netlink:
        netlink.settimeout(DEADLINES.blocking(ANSWER_S))
        netlink.send(_HEADER.pack(_HEADER.size + len(query), request_type, _REQUEST | flags, 0, 0) + query)
        messages: list[bytes] = []
        while True:
            for message_type, message in _split(netlink.recv(1 << 16)):
                if message_type not in (_ERROR, _DONE):
                    messages.append(message)
                elif error := -struct.unpack_from("=i", message)[0]:
                    raise OSError(error, os.strerror(error))
                else:
                    return messages


def _split(datagram: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the type and the payload of each netlink message in a datagram."""
    offset = 0
    while offset < len(datagram):
        length, message_type = _HEADER.unpack_from(datagram, offset)[:2]
        yield message_type, datagram[offset + _HEADER.size : offset + length]
        offset += length + -length % 4  # messages are padded to a multiple of 4 bytes
