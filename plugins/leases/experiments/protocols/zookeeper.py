"""Splits ZooKeeper's client protocol into requests. The records are those of `zookeeper.jute` in its source."""

import asyncio
import io
from collections.abc import AsyncIterator

from onethrone.plugins.leases.experiments.protocols.interface import (
    RequestReader,
    StoreProtocol,
    StoreRequest,
    split_requests,
)

# From `ZooDefs.OpCode`. Variants share a name, because a client picks one by the server's version.
_NAMES = {
    -11: "closeSession",
    1: "create",
    2: "delete",
    3: "exists",
    4: "getData",
    5: "setData",
    6: "getACL",
    7: "setACL",
    8: "getChildren",
    9: "sync",
    11: "ping",
    12: "getChildren",
    13: "check",
    14: "multi",
    15: "create",
    16: "reconfig",
    17: "checkWatches",
    18: "removeWatches",
    19: "create",
    21: "create",
    22: "multiRead",
    100: "auth",
    101: "setWatches",
    102: "sasl",
    103: "getEphemerals",
    104: "getAllChildrenNumber",
    105: "setWatches",
    106: "addWatch",
    107: "whoAmI",
}
_ROUTINE = {"auth", "sasl", "whoAmI", "getConfig"}
_EPHEMERAL_MODES = {1, 3}  # from `CreateMode`: EPHEMERAL and EPHEMERAL_SEQUENTIAL
_ACLS_MAX = 1000


class ZooKeeperProtocol(StoreProtocol):
    """Names a request after its operation. ZooKeeper has no passing errors: it closes the connection instead."""

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        return split_requests(reader, _requests)


async def _requests(incoming: RequestReader) -> AsyncIterator[StoreRequest]:
    """Yields the requests of one connection. A four-letter word looks like a huge length, so it gets no name."""
    await _read_packet(incoming)
    # This is not routine, because it starts or resumes the session that owns the lock.
    yield StoreRequest(incoming.take(), "connect")
    while True:
        name = _name(io.BytesIO(await _read_packet(incoming)))
        yield StoreRequest(incoming.take(), name, name in _ROUTINE)


async def _read_packet(incoming: RequestReader) -> bytes:
    return await incoming.read(int.from_bytes(await incoming.read(4)))


def _name(packet: io.BytesIO) -> str | None:
    """Returns the type of a request, or None if its opcode is unknown."""
    _read_int(packet)  # the xid
    name = _NAMES.get(_read_int(packet))
    if name == "create" and _create_mode(packet) in _EPHEMERAL_MODES:
        return "create ephemeral"
    if name == "getData" and _read_buffer(packet) == b"/zookeeper/config":
        return "getConfig"  # the client follows membership changes
    return name


def _create_mode(packet: io.BytesIO) -> int:
    """Returns the `flags` of a CreateRequest."""
    _read_buffer(packet)  # the path
    _read_buffer(packet)  # the data
    for _ in range(min(_read_int(packet), _ACLS_MAX)):
        _read_int(packet)  # the permissions
        _read_buffer(packet)  # the scheme
        _read_buffer(packet)  # the id
    return _read_int(packet)


def _read_int(packet: io.BytesIO) -> int:
    return int.from_bytes(packet.read(4), signed=True)


def _read_buffer(packet: io.BytesIO) -> bytes:
    """Reads a string or a buffer. A length of -1 stands for null."""
    return packet.read(max(0, _read_int(packet)))
