"""Requests on a server's client port, written byte by byte."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator

from onethrone.node.wire import packets
from tests.support.ensembles import Servers

DEADLINE_S = 120.0
SESSION_MS = 120_000
"""No session ends because this machine is busy."""
CONNECT = struct.pack(">iqiqi16s", 0, 0, SESSION_MS, 0, 16, bytes(16))


def frame(record: bytes) -> bytes:
    return struct.pack(">i", len(record)) + record


def request(xid: int, kind: int, record: bytes) -> bytes:
    return frame(struct.pack(">ii", xid, kind) + record)


def create(xid: int, path: str, data: bytes = b"") -> bytes:
    return request(xid, packets.CREATE, packets.encode_create_request(packets.CreateRequest(path, data)))


def session(servers: Servers, host: str) -> socket.socket:
    connection = socket.create_connection((servers.nodes[host].address, servers.client_port), DEADLINE_S)
    connection.sendall(frame(CONNECT))
    return connection


def answers(connection: socket.socket, count: int, *, first: bool = True) -> Iterator[tuple[int, int]]:
    """xid and error of `count` answers.  The `first` call on a connection also reads the connect response."""
    file = connection.makefile("rb")
    for _ in range(count + first):
        head = file.read(4)
        assert len(head) == 4, "the server has closed the connection"
        answer = file.read(struct.unpack(">i", head)[0])
        if len(answer) != 36:
            xid, _, error = struct.unpack_from(">iqi", answer)
            yield xid, error
