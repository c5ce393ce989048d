"""Asks ZooKeeper for its ephemeral nodes. The records are those of `zookeeper.jute` in ZooKeeper's source."""

from __future__ import annotations

import asyncio
import posixpath
import re
import struct
from typing import NamedTuple

from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Lookup, Owner, Streams, TooManyKeys

NODES_MAX = 500
"""Maximum number of nodes of any type. Each costs a request in every lookup."""
REPLY_BYTES_MAX = 1 << 20
_WALKS_MAX = 10
_SESSION_TIMEOUT_MS = 60_000  # the server lowers it to its own maximum

_SYNC, _GET_CHILDREN_2, _CLOSE_SESSION = 9, 12, -11
_NO_NODE, _NO_AUTH = -101, -102
_REPLY_HEADER = struct.Struct(">iqi")  # xid, zxid, error
_STAT = struct.Struct(">Q36xQ16x")  # czxid, ephemeralOwner
_SEQUENCE_NUMBER = re.compile(r"[0-9]{10}$")


class _Znode(NamedTuple):
    """A node. `session` is 0 unless it is ephemeral, and `children` has full paths."""

    children: list[str]
    czxid: int = 0
    session: int = 0


class ZooKeeperLookup(Lookup):
    """Lists ephemeral nodes. Sequential ones are a queue under their parent's key, and the first holds the lock.

    An owner is a session and the transaction that created the node. ZooKeeper cannot list a tree in one request, so a
    lookup asks for all nodes of the previous lookup at once, and needs further round trips only for new nodes.
    """

    _known_paths: tuple[str, ...] = ("/",)

    async def owners(self) -> dict[str, Owner]:
        if self._streams is not None:
            try:
                return await self._ask(self._streams)
            except (ConnectionError, EOFError):
                # We send no pings, so our session expires if nobody asks for a while.
                self.close()
        return await self._ask(await self._start_session())

    def close(self) -> None:
        if self._streams is not None:
            writer = self._streams[1]
            if not writer.is_closing():
                writer.write(_request(_CLOSE_SESSION, b""))
            writer.close()
            self._streams = None

    async def _start_session(self) -> Streams:
        reader, writer = self._streams = await self.connect()
        # The protocol version, the last zxid seen, the timeout, no session to resume, its password, and not read-only.
        writer.write(_with_length(struct.pack(">iqiq", 0, 0, _SESSION_TIMEOUT_MS, 0) + _with_length(bytes(16)) + b"\0"))
        await _read_packet(reader)
        return reader, writer

    async def _ask(self, streams: Streams) -> dict[str, Owner]:
        for _ in range(_WALKS_MAX):
            try:
                tree = await self._walk(streams)
            except struct.error as error:
                raise OSError(f"cannot read the reply of ZooKeeper: {error}") from error
            if tree is not None:
                self._known_paths = tuple(tree)
                return _owners(tree)
        raise OSError("the nodes in ZooKeeper change too quickly to list them")

    async def _walk(self, streams: Streams) -> dict[str, _Znode] | None:
        """Returns all nodes, parents first. Returns None if one was deleted meanwhile, so its queue may have moved."""
        answers = await _read_nodes(streams, list(self._known_paths), sync=True)
        tree: dict[str, _Znode] = {}
        level = ["/"]
        while level:
            if len(tree) + len(level) > NODES_MAX:
                raise TooManyKeys(f"ZooKeeper has more than {NODES_MAX} nodes")
            answers.update(await _read_nodes(streams, [path for path in level if path not in answers]))
            if any(path not in answers for path in level):
                return None
            tree.update({path: answers[path] for path in level})
            level = [child for path in level for child in tree[path].children if child != "/zookeeper"]
        return tree


def _owners(tree: dict[str, _Znode]) -> dict[str, Owner]:
    owners: dict[str, Owner] = {}
    ephemeral_paths = [path for path, node in tree.items() if node.session]
    for path in sorted(ephemeral_paths, key=lambda path: path[-10:]):
        key = posixpath.dirname(path) if _SEQUENCE_NUMBER.search(path) else path
        owners.setdefault(key, Owner(f"{tree[path].session:x}/{tree[path].czxid:x}"))
    if len(owners) > KEYS_MAX:
        raise TooManyKeys(f"ZooKeeper has more than {KEYS_MAX} ephemeral nodes")
    return owners


async def _read_nodes(streams: Streams, paths: list[str], sync: bool = False) -> dict[str, _Znode]:
    """Returns those of the nodes that exist, in one round trip. With `sync`, a follower first catches up."""
    reader, writer = streams
    requests = [_request(_GET_CHILDREN_2, _with_length(path.encode()) + b"\0") for path in paths]  # without a watch
    if sync:
        requests.insert(0, _request(_SYNC, _with_length(b"/")))
    writer.write(b"".join(requests))
    if sync:
        await _read_reply(reader)
    nodes = {}
    for path in paths:
        error, body = await _read_reply(reader)
        if error == _NO_AUTH:
            nodes[path] = _Znode([])
        elif error != _NO_NODE:
            nodes[path] = _parse_node(path, body)
    return nodes


def _parse_node(path: str, body: bytes) -> _Znode:
    """Parses a GetChildren2Response."""
    (count,) = struct.unpack_from(">I", body)
    if count > NODES_MAX:
        raise TooManyKeys(f"ZooKeeper has more than {NODES_MAX} nodes")
    offset = 4
    children = []
    for _ in range(count):
        (size,) = struct.unpack_from(">I", body, offset)
        name = body[offset + 4 : offset + 4 + size].decode(errors="replace")
        children.append(posixpath.join(path, name))
        offset += 4 + size
    czxid, session = _STAT.unpack_from(body, offset)
    return _Znode(children, czxid, session)


async def _read_reply(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Returns the error code and the body of the next reply. Raises OSError unless the code is about the node."""
    packet = await _read_packet(reader)
    _, _, error = _REPLY_HEADER.unpack_from(packet)
    if error not in (0, _NO_NODE, _NO_AUTH):
        raise ConnectionError(f"ZooKeeper answered with error {error}")
    return error, packet[_REPLY_HEADER.size :]


async def _read_packet(reader: asyncio.StreamReader) -> bytes:
    size = int.from_bytes(await reader.readexactly(4), "big")
    if size > REPLY_BYTES_MAX:
        raise OSError(f"the reply of ZooKeeper is too large ({size} bytes)")
    return await reader.readexactly(size)


def _request(opcode: int, body: bytes) -> bytes:
    # Replies arrive in order, so all requests can have the same xid.
    return _with_length(struct.pack(">ii", 1, opcode) + body)


def _with_length(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data
