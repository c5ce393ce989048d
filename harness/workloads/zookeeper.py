"""A minimal, blocking ZooKeeper client over any socket-like object, and registers on top of it.

A call raises `OperationFailed` if the request was never sent, or if the server's error code shows that it
had no effect. It raises `OutcomeUnknown` if the request was sent and no definite response arrived in time. The
session is then unusable, because a late response would be mistaken for that of another request.

A register is a znode: the value 7 is `/onethrone/0000000007`, which holds "7". The list 3 is `/onethrone/list-3`.

The rules:

1.  Nothing is sent twice. A client is one session over one connection, and never reconnects.
2.  Every call has a deadline in seconds, after which it raises `OutcomeUnknown`, even if data keeps trickling in.
3.  A request counts as sent from its first byte. An error while sending is `OutcomeUnknown`, because the bytes may
    have arrived.

The wire format is jute (org.apache.zookeeper.proto): big-endian integers, length-prefixed strings, each packet with a
32-bit length before it. "Socket-like" means `sendall`, `recv`, `settimeout`, `shutdown` and `close`, as a `socket` and
a paramiko channel have them.

Example:

    with ZooKeeperClient.connect(socket.create_connection(("127.0.0.1", 2181)), deadline_s=5) as client:
        client.create("/a", b"1")
        assert client.get_data("/a") == b"1"
"""

from __future__ import annotations

import contextlib
import struct
import time
from dataclasses import dataclass

from onethrone.harness.workloads.appends import append_by_cas
from onethrone.harness.workloads.connections import ClientSession, describe_error
from onethrone.harness.workloads.interface import ClientError, Connect, OperationFailed, OutcomeUnknown, SocketLike

CREATE, EXISTS, GET_DATA, SET_DATA, GET_CHILDREN, SYNC, PING, RECONFIG, CLOSE_SESSION = 1, 3, 4, 5, 8, 9, 11, 16, -11

OK, NO_NODE, BAD_VERSION, NODE_EXISTS = 0, -101, -103, -110

_ERROR_NAMES = {
    -1: "SystemError",
    -2: "RuntimeInconsistency",
    -3: "DataInconsistency",
    -4: "ConnectionLoss",
    -5: "MarshallingError",
    -6: "Unimplemented",
    -7: "OperationTimeout",
    -8: "BadArguments",
    -13: "NewConfigNoQuorum",
    -14: "ReconfigInProgress",
    NO_NODE: "NoNode",
    -102: "NoAuth",
    BAD_VERSION: "BadVersion",
    NODE_EXISTS: "NodeExists",
    -112: "SessionExpired",
    -114: "InvalidACL",
    -118: "SessionMoved",
    -119: "NotReadOnly",
    -123: "ReconfigDisabled",
    -127: "ThrottledOp",
}

_CERTAINLY_NOT_DONE = frozenset(
    {-6, -8, -13, -14, NO_NODE, -102, BAD_VERSION, NODE_EXISTS, -112, -114, -118, -119, -123, -127}
)
"""Error codes that mean that a request changed nothing. After any other code, the outcome is unknown.
That includes MarshallingError, which `FinalRequestProcessor` sends for any exception after it has applied a request.
"""

PING_XID, WATCH_XID = -2, -1
REPLY_BYTES_MAX = 64 << 20
_OPEN_ACL = struct.pack(">ii", 1, 31) + struct.pack(">i5si6s", 5, b"world", 6, b"anyone")


@dataclass(frozen=True)
class ZnodeStat:
    """The parts of a node's stat that are of use here: the zxids of its creation and last change, and its version."""

    czxid: int
    mzxid: int
    version: int


class ZooKeeperClient(ClientSession):
    """One session over one connection, used by one thread (`abort` may be called from any)."""

    def __init__(self, connection: SocketLike, deadline_s: float) -> None:
        super().__init__(connection, deadline_s)
        self._buffer = bytearray()
        self._xid = 0
        self.session = 0
        self.session_timeout_ms = 0
        self.last_zxid = 0
        """The zxid in the latest reply, which shows how far the server has applied its log."""

    @classmethod
    def connect(
        cls, connection: SocketLike, deadline_s: float = 5.0, session_timeout_ms: int = 10_000
    ) -> ZooKeeperClient:
        """Open a session. Takes ownership of `connection`. Raises `OperationFailed`."""
        client = cls(connection, deadline_s)
        # ConnectRequest: protocol version, last zxid seen, timeout, session ID, an empty password, and read-only.
        request = struct.pack(">iqiqi16s?", 0, 0, session_timeout_ms, 0, 16, bytes(16), False)
        try:
            client._send(request, time.monotonic() + deadline_s)
            reply = client._receive(time.monotonic() + deadline_s)
            if len(reply) < 20:
                raise OutcomeUnknown(
                    f"the answer to the connect request has {len(reply)} bytes; at least 20 were expected"
                )
            _, client.session_timeout_ms, client.session, _ = struct.unpack_from(">iiqi", reply)
            if client.session_timeout_ms <= 0:
                raise OutcomeUnknown("the server refused the session (timeout 0)")
        except ClientError as error:
            client.abort()
            raise OperationFailed(f"could not open a session: {error}") from error
        except BaseException:
            client.abort()
            raise
        return client

    def create(self, path: str, data: bytes, deadline_s: float | None = None) -> str:
        """Create a persistent node that anyone may read; returns its path."""
        payload = _string(path) + _buffer(data) + _OPEN_ACL + struct.pack(">i", 0)
        return self._one_buffer(self._call(CREATE, payload, deadline_s)).decode("utf-8", "replace")

    def get_data(self, path: str, deadline_s: float | None = None) -> bytes:
        """Returns the node's data. Raises `OperationFailed` with the code `NO_NODE` if the node does not exist."""
        reply = self._call(GET_DATA, _string(path) + b"\0", deadline_s)
        return self._one_buffer(reply)

    def append(self, path: str, value: int) -> list[int]:
        """Appends to the list in a node by compare-and-set on its version, and returns the list. The value 0 only
        reads.
        """

        def swap(data: bytes, version: int, deadline_s: float) -> bool:
            if version < 0:
                self.create(path, data, deadline_s)
            else:
                self._call(SET_DATA, _string(path) + _buffer(data) + struct.pack(">i", version), deadline_s)
            return True  # a conflict has raised NodeExists or BadVersion

        return append_by_cas(value, self.deadline_s, lambda: self._versioned_data(path), swap)

    def _versioned_data(self, path: str) -> tuple[bytes, int]:
        """Returns the node's data and version, or empty data and -1 if the node does not exist."""
        try:
            reply = self._call(GET_DATA, _string(path) + b"\0", None)
        except OperationFailed as error:
            if error.code == NO_NODE:
                return b"", -1
            raise
        data = self._one_buffer(reply)
        return data, self._stat(reply[4 + len(data) :]).version

    def exists(self, path: str, deadline_s: float | None = None) -> ZnodeStat | None:
        """Returns the node's stat, or None if the node does not exist."""
        try:
            reply = self._call(EXISTS, _string(path) + b"\0", deadline_s)
        except OperationFailed as error:
            if error.code == NO_NODE:
                return None
            raise
        return self._stat(reply)

    def _stat(self, reply: bytes) -> ZnodeStat:
        """Parses the stat at the start of `reply`. Raises `OutcomeUnknown` if it is too short."""
        if len(reply) < 36:
            raise self.fail(f"the node's stat is too short ({len(reply)} bytes)")
        czxid, mzxid, _, _, version = struct.unpack_from(">qqqqi", reply)
        return ZnodeStat(czxid, mzxid, version)

    def get_children(self, path: str, deadline_s: float | None = None) -> list[str]:
        """Returns the names of the node's children, in no particular order."""
        reply = self._call(GET_CHILDREN, _string(path) + b"\0", deadline_s)
        try:
            (count,) = struct.unpack_from(">i", reply)
            names, offset = [], 4
            for _ in range(count):
                name, offset = _read_buffer(reply, offset)
                names.append(name.decode())
        except (struct.error, ValueError) as error:
            raise self.fail(f"cannot parse the list of children: {error}") from None
        return names

    def sync(self, path: str, deadline_s: float | None = None) -> None:
        """Wait until this server has applied what the leader had committed at the time of the call."""
        self._call(SYNC, _string(path), deadline_s)

    def reconfig(self, joining: str = "", leaving: str = "", deadline_s: float | None = None) -> None:
        """Changes the membership. `joining` is a line such as "server.4=...", and `leaving` is a server ID."""
        lists = b"".join(_string(text) if text else struct.pack(">i", -1) for text in (joining, leaving, ""))
        self._call(RECONFIG, lists + struct.pack(">q", -1), deadline_s)  # from whichever version is current

    def ping(self, deadline_s: float | None = None) -> None:
        """Renew the session and wait for the answer."""
        self._call(PING, b"", deadline_s, PING_XID)

    def close(self) -> None:
        """Close the session cleanly if the server responds within a second, and disconnect."""
        if not self.closed_because:
            with contextlib.suppress(ClientError):  # without an answer the session expires by itself
                self._call(CLOSE_SESSION, b"", 1.0)
        super().close()

    def __enter__(self) -> ZooKeeperClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # ---- one call ------------------------------------------------------------------------------------------------

    def _call(self, operation: int, payload: bytes, deadline_s: float | None, xid: int | None = None) -> bytes:
        """Sends one request with the opcode `operation`, and returns the body of its reply.

        Without `deadline_s`, the session's timeout applies. Raises `OperationFailed` if the request certainly had no
        effect, and `OutcomeUnknown` for any other error.
        """
        self.check_usable()
        deadline = time.monotonic() + (self.deadline_s if deadline_s is None else deadline_s)
        if xid is None:
            self._xid += 1
            xid = self._xid
        self._send(struct.pack(">ii", xid, operation) + payload, deadline)
        while True:
            reply = self._receive(deadline)
            if len(reply) < 16:
                raise self.fail(f"the reply has only {len(reply)} bytes, but a header needs 16")
            reply_xid, zxid, code = struct.unpack_from(">iqi", reply)
            if reply_xid == xid:
                break
            if reply_xid not in (PING_XID, WATCH_XID):
                raise self.fail(f"received a reply to request {reply_xid} while waiting for request {xid}")
        if zxid > 0:
            self.last_zxid = zxid
        if code == OK:
            return reply[16:]
        name = f"{_ERROR_NAMES.get(code, 'error')} ({code})"
        if code in _CERTAINLY_NOT_DONE:
            raise OperationFailed(name, code)
        raise self.fail(name, code)

    def _send(self, packet: bytes, deadline: float) -> None:
        """Sends a length-prefixed packet before `deadline`. Raises `OutcomeUnknown`."""
        try:
            self.connection.settimeout(max(0.001, deadline - time.monotonic()))
            self.connection.sendall(struct.pack(">i", len(packet)) + packet)
        except (OSError, EOFError) as error:
            raise self.fail(f"sending: {describe_error(error)}") from None

    def _receive(self, deadline: float) -> bytes:
        """Receives one length-prefixed packet before `deadline`, and returns its contents. Raises `OutcomeUnknown`."""
        (length,) = struct.unpack(">i", self._receive_exactly(4, deadline))
        if not 0 <= length <= REPLY_BYTES_MAX:
            raise self.fail(f"invalid packet length: {length} bytes")
        return self._receive_exactly(length, deadline)

    def _receive_exactly(self, count: int, deadline: float) -> bytes:
        """Returns the next `count` bytes from the connection. Raises `OutcomeUnknown` on a timeout or a connection
        error.
        """
        while len(self._buffer) < count:
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0:
                raise self.fail("no answer in time")
            try:
                self.connection.settimeout(remaining_s)
                data = self.connection.recv(65536)
            except (OSError, EOFError) as error:
                raise self.fail(f"waiting for the answer: {describe_error(error)}") from None
            if not data:
                raise self.fail("the server closed the connection")
            self._buffer += data
        packet = bytes(self._buffer[:count])
        del self._buffer[:count]
        return packet

    def _one_buffer(self, reply: bytes) -> bytes:
        """Returns the length-prefixed bytes at the start of `reply`. Raises `OutcomeUnknown` if they are malformed."""
        try:
            return _read_buffer(reply, 0)[0]
        except (struct.error, ValueError) as error:
            raise self.fail(f"cannot parse the reply: {error}") from None


def _string(text: str) -> bytes:
    """Encodes text in ZooKeeper's wire format: UTF-8 with a 32-bit length prefix."""
    return _buffer(text.encode())


def _buffer(data: bytes) -> bytes:
    """Encodes bytes in ZooKeeper's wire format, with a 32-bit length prefix."""
    return struct.pack(">i", len(data)) + data


def _read_buffer(reply: bytes, offset: int) -> tuple[bytes, int]:
    """Decodes the length-prefixed bytes at `offset`, and returns them and the next offset. A null buffer gives b""."""
    (length,) = struct.unpack_from(">i", reply, offset)
    if length == -1:
        return b"", offset + 4
    if length < 0 or offset + 4 + length > len(reply):
        raise ValueError(f"invalid buffer length {length} at offset {offset} in a reply of {len(reply)} bytes")
    return reply[offset + 4 : offset + 4 + length], offset + 4 + length


# ---- registers -------------------------------------------------------------------------------------------------------

ROOT = "/onethrone"


def path_of(value: int) -> str:
    """Returns the path of the znode that holds `value`."""
    return f"{ROOT}/{value:010d}"


class ZooKeeperClients:
    """Opens sessions with ZooKeeper. Implements `Clients`. With `sync`, each read is preceded by a `sync` request."""

    def __init__(self, port: int, *, sync: bool = False) -> None:
        self._port = port
        self._sync = sync
        self._root_created = False

    def connect(self, connect: Connect, deadline_s: float) -> ZooKeeperRegisters:
        """Opens a session. The first successful call also creates the root znode of all registers."""
        client = ZooKeeperClient.connect(connect(self._port), deadline_s)
        try:
            if not self._root_created:
                _create_root(client)
                self._root_created = True
        except BaseException:
            client.abort()
            raise
        return ZooKeeperRegisters(client, sync=self._sync)


class ZooKeeperRegisters:
    """A session that stores registers and lists as znodes. Implements `ListClient`."""

    def __init__(self, client: ZooKeeperClient, *, sync: bool = False) -> None:
        self._client = client
        self._sync = sync

    @property
    def usable(self) -> bool:
        return self._client.usable

    def write(self, value: int) -> None:
        """Creates the znode for `value`."""
        self._client.create(path_of(value), b"%d" % value)

    def read(self, value: int) -> int | None:
        """Returns the number stored in the znode for `value`, or None if this server does not have that znode."""
        if self._sync:
            self._client.sync(ROOT)
        try:
            return int(self._client.get_data(path_of(value)))
        except OperationFailed as error:
            if error.code == NO_NODE:
                return None
            raise

    def read_all(self, deadline_s: float) -> list[int]:
        """Syncs the server with the leader, and returns all written values."""
        self._client.sync(ROOT, deadline_s)
        try:
            names = self._client.get_children(ROOT, deadline_s)
        except OperationFailed as error:
            if error.code == NO_NODE:
                return []
            raise
        return [int(name) for name in names if name.isdigit()]

    def append(self, key: int, value: int) -> list[int]:
        """Appends to list `key` by compare-and-set, and returns the list. The value 0 only reads."""
        if self._sync and not value:
            self._client.sync(ROOT)
        return self._client.append(f"{ROOT}/list-{key}", value)

    def close(self) -> None:
        self._client.close()

    def abort(self) -> None:
        self._client.abort()


def _create_root(client: ZooKeeperClient) -> None:
    """Creates the parent znode of all registers, unless it already exists."""
    try:
        client.create(ROOT, b"")
    except OperationFailed as error:
        if error.code != NODE_EXISTS:
            raise
