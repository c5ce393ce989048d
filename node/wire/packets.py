"""What is inside ZooKeeper's packets: learner info, transactions, snapshots, the client protocol.

Each record is a NamedTuple with its fields in wire order, or a pair of functions `encode_...` / `decode_...`.  Decoders
raise `WireError` on anything malformed, and nothing else.  Source: zookeeper.jute, protocol sections 5.1, 5.3, 5.5.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import Dict, List, NamedTuple, Optional, Tuple

from onethrone.node.wire import jute
from onethrone.node.wire.frames import SIGNATURE
from onethrone.node.wire.jute import JuteReader, WireError
from onethrone.node.wire.messages import Txn

PROTOCOL_VERSION = 0x10000

# Operation codes (ZooDefs.OpCode) and error codes (KeeperException.Code).
CREATE = 1
DELETE = 2
EXISTS = 3
GET_DATA = 4
SET_DATA = 5
GET_CHILDREN = 8
SYNC_OP = 9
PING_OP = 11
GET_CHILDREN2 = 12
CREATE2 = 15
AUTH = 100
ERROR = -1
CREATE_SESSION = -10
CLOSE_SESSION = -11
OK = 0
UNIMPLEMENTED = -6
MARSHALLING_ERROR = -5
BAD_ARGUMENTS = -8
NO_NODE = -101
NODE_EXISTS = -110
CONNECTION_LOSS = -4

RECORD_CACHED_MAX = 256
TREE_CACHED_MAX = 65_536
"""All the servers of a simulated ensemble decode the same records and encode the same trees, so the last few are
cached.  Only those up to this many bytes are: a cache of large ones held hundreds of megabytes on a host."""

OPEN_ACL = ((31, "world", "anyone"),)
"""ZooDefs.Ids.OPEN_ACL_UNSAFE, the only ACL that a node of ours has."""


# ---- discovery ---------------------------------------------------------------------------------------------------


class LearnerInfo(NamedTuple):
    """Data of FOLLOWERINFO and OBSERVERINFO."""

    sid: int
    protocol_version: int
    config_version: int


def encode_learner_info(info: LearnerInfo) -> bytes:
    """Encodes the data of a FOLLOWERINFO or OBSERVERINFO packet."""
    return struct.pack(">qiq", *info)


def decode_learner_info(data: Optional[bytes]) -> LearnerInfo:
    """Decodes the data of FOLLOWERINFO or OBSERVERINFO. A missing protocol version is 1, and a missing config version
    0.
    """
    reader = JuteReader(data or b"", "LearnerInfo")
    sid = reader.int64("serverid")
    protocol_version = reader.int32("protocolVersion") if reader.remaining >= 4 else 1
    config_version = reader.int64("configVersion") if reader.remaining >= 8 else 0
    return LearnerInfo(sid, protocol_version, config_version)


def encode_int32(value: int) -> bytes:
    """Encodes packet data that is one integer: the protocol version in LEADERINFO, or the epoch in ACKEPOCH."""
    return jute.int32(value)


def decode_int32(data: Optional[bytes]) -> int:
    """Decodes the 32-bit integer at the start of a packet's data."""
    return JuteReader(data or b"", "int32 data").int32("value")


_PING_SESSION = struct.Struct(">qi")


def encode_ping_sessions(sessions: Dict[int, int]) -> bytes:
    """Encodes the data of a PING reply: each session with its timeout in ms. Never null (protocol section 5.8)."""
    if not sessions:
        return b""  # nearly always
    return b"".join([_PING_SESSION.pack(session, timeout_ms) for session, timeout_ms in sessions.items()])


# ---- transactions and requests -----------------------------------------------------------------------------------


_TXN_HEADER = struct.Struct(">qiqqi")


def encode_txn(txn: Txn) -> bytes:
    """Encodes a transaction as the data of PROPOSAL or INFORM: its TxnHeader, then its record."""
    return _TXN_HEADER.pack(txn.session, txn.cxid, txn.zxid, txn.time_ms, txn.type) + txn.record


def decode_txn(data: Optional[bytes]) -> Txn:
    """Decodes the transaction in the data of PROPOSAL or INFORM. Small transactions are cached."""
    if data is None or len(data) < 32:
        raise WireError("transaction: %s bytes is too short for a TxnHeader" % (None if data is None else len(data)))
    return _cached_txn(data) if len(data) <= RECORD_CACHED_MAX else _txn(data)


def _txn(data: bytes) -> Txn:
    """Decodes a transaction without the cache. `data` must hold at least the 32-byte header."""
    session, cxid, zxid, time_ms, type_ = _TXN_HEADER.unpack_from(data)
    return Txn(zxid, session, cxid, time_ms, type_, data[32:])


_cached_txn = lru_cache(maxsize=16)(_txn)


class ForwardedRequest(NamedTuple):
    """Data of REQUEST: what a learner forwards to its leader for a client."""

    session: int
    cxid: int
    type: int
    payload: bytes


def encode_request(session: int, cxid: int, type: int, payload: bytes) -> bytes:
    """Encodes a client's request as the data of a REQUEST packet for the leader."""
    return struct.pack(">qii", session, cxid, type) + payload


def decode_request(data: Optional[bytes]) -> ForwardedRequest:
    """Decodes the client's request in the data of a REQUEST packet."""
    if data is None or len(data) < 16:
        raise WireError("REQUEST: %s bytes is too short for a request" % (None if data is None else len(data)))
    session, cxid, type_ = struct.unpack_from(">qii", data)
    return ForwardedRequest(session, cxid, type_, data[16:])


Acl = Tuple[int, str, str]
"""Permissions, scheme, id."""


@lru_cache(maxsize=16)
def _encode_acls(acls: Tuple[Acl, ...]) -> bytes:
    """Encodes a list of ACL entries as a jute vector."""
    entries = (jute.int32(perms) + jute.string(scheme) + jute.string(id_) for perms, scheme, id_ in acls)
    return jute.int32(len(acls)) + b"".join(entries)


def _acl(reader: JuteReader) -> Acl:
    """Reads one ACL entry: permissions, scheme and id."""
    return reader.int32("perms"), reader.string("scheme"), reader.string("id")


class CreateTxn(NamedTuple):
    """Record of a CREATE or CREATE2 transaction."""

    path: str
    data: bytes
    acl: Tuple[Acl, ...] = OPEN_ACL
    ephemeral: bool = False
    parent_cversion: int = -1


def encode_create_txn(txn: CreateTxn) -> bytes:
    """Encodes the record of a transaction that creates a node."""
    return b"".join(
        (
            jute.string(txn.path),
            jute.buffer(txn.data),
            _encode_acls(txn.acl),
            b"\1" if txn.ephemeral else b"\0",
            jute.int32(txn.parent_cversion),
        )
    )


def decode_create_txn(record: bytes) -> CreateTxn:
    """Decodes the record of a transaction that creates a node, ignoring the digest that 3.6 and later append."""
    return _cached_create_txn(record) if len(record) <= RECORD_CACHED_MAX else _create_txn(record)


def _create_txn(record: bytes) -> CreateTxn:
    """Decodes the record of a create transaction without the cache."""
    reader = JuteReader(record, "CreateTxn")
    return CreateTxn(
        reader.string("path"),
        reader.buffer("data") or b"",
        tuple(reader.vector("acl", _acl)),
        reader.boolean("ephemeral"),
        reader.int32("parentCVersion"),
    )


_cached_create_txn = lru_cache(maxsize=256)(_create_txn)


def encode_error_txn(error: int) -> bytes:
    """Encodes the record of an ERROR transaction, which is what a failed request becomes."""
    return jute.int32(error)


def decode_error_txn(record: bytes) -> int:
    """Returns the error code in the record of an ERROR transaction."""
    return JuteReader(record, "ErrorTxn").int32("err")


# ---- snapshots ---------------------------------------------------------------------------------------------------


def encode_snapshot(nodes: Dict[str, bytes]) -> bytes:
    """Encodes the tree `nodes` as the snapshot stream that follows a SNAP packet. Small trees are cached.

    The stream has no sessions, only the open ACL, the nodes with parents first, and the signature. The root is "/" in
    `nodes` and "" on the wire. A missing root and other missing parents are written with empty data.
    """
    if sum(len(path) + len(data) for path, data in nodes.items()) > TREE_CACHED_MAX:
        return _snapshot(nodes)
    return _cached_snapshot(tuple(nodes), tuple(nodes.values()))


@lru_cache(maxsize=2)
def _cached_snapshot(paths: Tuple[str, ...], values: Tuple[bytes, ...]) -> bytes:
    """Encodes and caches a snapshot. The tree is passed as two tuples because a dict is not hashable."""
    return _snapshot(dict(zip(paths, values)))


def _snapshot(nodes: Dict[str, bytes]) -> bytes:
    """Encodes the tree `nodes` as a snapshot stream without the cache, adding any missing parents."""
    missing = {"/"}.difference(nodes)
    siblings_of = ""
    for path in nodes:
        parent = _parent(path)
        if parent != siblings_of:  # most nodes follow a sibling
            siblings_of = parent
            while parent and parent not in nodes:
                missing.add(parent)
                parent = _parent(parent)
    chunks, stat = [jute.int32(0), jute.int32(0)], _OPEN_ACL_AND_STAT
    for path in sorted([*nodes, *missing]):
        name, data = b"" if path == "/" else path.encode(), nodes.get(path, b"")
        chunks.append(jute.int32(len(name)))
        chunks.append(name)
        chunks.append(jute.int32(len(data)))
        chunks.append(data)
        chunks.append(stat)
    return b"".join(chunks) + jute.string("/") + jute.string(SIGNATURE)


def _parent(path: str) -> str:
    """Returns the path of a node's parent, or "" if the parent is the root."""
    return path[: max(path.rfind("/"), 0)]


_OPEN_ACL_AND_STAT = jute.int64(-1) + bytes(60)
"""ACL id -1 is the open one (ReferenceCountedACLCache); a StatPersisted of zeros."""


def decode_snapshot(stream: bytes) -> Dict[str, bytes]:
    """Returns the data of each node in a snapshot stream, by path. Sessions, ACLs and stats are skipped."""
    reader = JuteReader(stream, "snapshot")
    reader.vector("sessions", lambda r: r.take(12, "session"))
    reader.vector("ACLs", lambda r: (r.int64("acl id"), r.vector("acl", _acl)))
    nodes: Dict[str, bytes] = {}
    while True:
        path = reader.string("node path")
        if path == "/":
            break
        nodes[path or "/"] = reader.buffer("node data") or b""
        reader.skip(68, "node stat")  # 8 bytes of ACL id and 60 of stat
    if reader.string("signature") != SIGNATURE:
        raise reader.error("missing signature")
    reader.end()
    return nodes


# ---- client protocol ---------------------------------------------------------------------------------------------


class ConnectRequest(NamedTuple):
    """A client's first frame, of 44 bytes, or 45 with `readOnly` (3.4 and later).  `timeout_ms` is what it asks for."""

    protocol_version: int
    last_zxid_seen: int
    timeout_ms: int
    session: int
    password: bytes
    read_only: Optional[bool] = None


def decode_connect_request(data: bytes) -> ConnectRequest:
    """Decodes a client's first frame, which asks for a session."""
    reader = JuteReader(data, "ConnectRequest")
    return ConnectRequest(
        reader.int32("protocolVersion"),
        reader.int64("lastZxidSeen"),
        reader.int32("timeOut"),
        reader.int64("sessionId"),
        reader.buffer("passwd") or b"",
        reader.boolean("readOnly") if reader.remaining else None,
    )


def encode_connect_response(timeout_ms: int, session: int, password: bytes, read_only: Optional[bool]) -> bytes:
    """Encodes the response to a ConnectRequest. If `read_only` is None, the field is omitted for an old client."""
    head = jute.int32(0) + jute.int32(timeout_ms) + jute.int64(session) + jute.buffer(password)
    if read_only is None:
        return head
    return head + (b"\1" if read_only else b"\0")


class RequestHeader(NamedTuple):
    """The start of every client request: its sequence number (`xid`) and its opcode."""

    xid: int
    type: int


def decode_request_header(data: bytes) -> Tuple[RequestHeader, bytes]:
    """Splits a client's request into its decoded header and the undecoded record after it."""
    reader = JuteReader(data, "RequestHeader")
    return RequestHeader(reader.int32("xid"), reader.int32("type")), reader.rest()


def encode_reply_header(xid: int, zxid: int, error: int) -> bytes:
    """Encodes the header of a response to the client request `xid`."""
    return jute.int32(xid) + jute.int64(zxid) + jute.int32(error)


class CreateRequest(NamedTuple):
    """A client's request to create a node. `flags` is 0 for a persistent node."""

    path: str
    data: bytes
    acl: Tuple[Acl, ...] = OPEN_ACL
    flags: int = 0


def encode_create_request(request: CreateRequest) -> bytes:
    """Encodes the record of a client's request to create a node."""
    return (
        jute.string(request.path)
        + jute.buffer(request.data)
        + _encode_acls(request.acl)
        + jute.int32(request.flags)
    )  # fmt: skip


def decode_create_request(data: bytes) -> CreateRequest:
    """Decodes the record of a client's request to create a node."""
    reader = JuteReader(data, "CreateRequest")
    path, value = reader.string("path"), reader.buffer("data") or b""
    return CreateRequest(path, value, tuple(reader.vector("acl", _acl)), reader.int32("flags"))


def encode_path(path: str) -> bytes:
    """Encodes a record that is only a path: CreateResponse, SyncRequest or SyncResponse."""
    return jute.string(path)


def decode_path(data: bytes) -> str:
    """Returns the path at the start of a record, ignoring the rest, such as a watch flag."""
    return JuteReader(data, "path").string("path")


class Stat(NamedTuple):
    """The metadata of a node, as ZooKeeper returns it to clients."""

    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    ephemeral_owner: int
    data_length: int
    children: int
    pzxid: int


def encode_stat(stat: Stat) -> bytes:
    """Encodes a node's metadata for a response to a client."""
    return struct.pack(">qqqqiiiqiiq", *stat)


def encode_paths(paths: List[str]) -> bytes:
    """Encodes the list of child names for a GetChildrenResponse."""
    return jute.int32(len(paths)) + b"".join(jute.string(path) for path in paths)
