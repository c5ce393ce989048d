"""Registers in etcd, over the JSON gateway that every server has (`/v3/kv/...`).

The value 7 is the key `onethrone/0000000007`, which holds "7". A call raises `OperationFailed` if the request was
never sent, or if etcd rejected it before proposing anything. Any other error is `OutcomeUnknown`. For example, an
etcd that has lost its leader responds with "request timed out" to a write that the next leader may still commit.

`read_all` is linearizable. So is `read`, unless it is *serializable*: the server then answers from its own copy.
The list 3 is the key `onethrone-lists/3`. It is read in the same way, and written by a transaction on its version.
"""

from __future__ import annotations

import base64
import http.client
import io
import json
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from onethrone.harness.workloads.appends import append_by_cas
from onethrone.harness.workloads.connections import ClientSession, describe_error, remaining_s
from onethrone.systems import ClientError, Connect, OperationFailed, SocketLike

PREFIX, AFTER = b"onethrone/", b"onethrone0"
"""The keys of all registers, and the first key after them."""
RESPONSE_BYTES_MAX = 64 << 20

_REFUSED = frozenset({3, 8, 12})
"""gRPC codes after which nothing was done: InvalidArgument, ResourceExhausted, Unimplemented."""
_OVER_QUOTA = "database space exceeded"
"""The exception: etcd applies the write that crosses its quota, and then reports this (`quotaApplierV3`)."""


_AUTH_IS_OFF = "authentication is not enabled"
_NEEDS_TOKEN = re.compile("invalid auth token|user name is empty|revision of auth store is old")


@dataclass
class EtcdAccount:
    """A login, and its latest token, which all sessions share: etcd takes 0.1 s of CPU time to check a password."""

    login: Mapping[str, str] = field(repr=False)
    token: str | None = field(default=None, repr=False)
    """The current token; None if we must ask for one, and "" while authentication is off."""


class EtcdClients:
    """Opens sessions with etcd. Implements `Clients`. With `serializable`, a server answers reads from its own copy."""

    def __init__(self, port: int, *, serializable: bool = False, account: EtcdAccount | None = None) -> None:
        self._port = port
        self._serializable = serializable
        self._account = account

    def with_login(self, login: Mapping[str, str]) -> EtcdClients:
        """Returns a copy that logs in with the `name` and `password` in `login`."""
        return EtcdClients(self._port, serializable=self._serializable, account=EtcdAccount(login))

    def connect(self, connect: Connect, deadline_s: float) -> EtcdRegisters:
        session = EtcdRegisters(connect(self._port), deadline_s, serializable=self._serializable)
        session.account = self._account
        return session


class EtcdSession(ClientSession):
    """A connection to the gateway of one server."""

    account: EtcdAccount | None = None

    def call(self, endpoint: str, request: Mapping[str, Any], deadline_s: float) -> dict[str, Any]:
        """Sends a request to `/v3/<endpoint>`, logging in first if needed, and returns the response. Raises
        `ClientError`.
        """
        if (account := self.account) is None:
            return self._post(endpoint, request, deadline_s)
        deadline = time.monotonic() + deadline_s
        if (token := account.token) is None:
            token = account.token = self._authenticate(account.login, deadline_s)
        try:
            return self._post(endpoint, request, deadline - time.monotonic(), token)
        except ClientError as error:
            if _NEEDS_TOKEN.search(str(error)):
                account.token = None
            raise

    def _authenticate(self, login: Mapping[str, str], deadline_s: float) -> str:
        """Logs in and returns the token, or "" if authentication is off.

        Any error becomes `OperationFailed`, because the request that needed the token is never sent.
        """
        try:
            return str(self._post("auth/authenticate", login, deadline_s).get("token", ""))
        except ClientError as error:
            if _AUTH_IS_OFF in str(error):
                return ""
            raise OperationFailed(f"login failed: {error}") from None

    def _post(self, endpoint: str, request: Mapping[str, Any], deadline_s: float, token: str = "") -> dict[str, Any]:
        """Sends one HTTP POST to `/v3/<endpoint>`, and returns the JSON response.

        Raises `OperationFailed` if the request certainly had no effect, and `OutcomeUnknown` for any other error.
        """
        self.check_usable()
        body = json.dumps(request).encode()
        authorization = f"Authorization: {token}\r\n" if token else ""
        head = f"POST /v3/{endpoint} HTTP/1.1\r\nHost: etcd\r\n{authorization}Content-Length: {len(body)}\r\n\r\n"
        stream = _Stream(self.connection, time.monotonic() + deadline_s)
        try:
            stream.sendall(head.encode() + body)
            response = http.client.HTTPResponse(stream, method="POST")  # type: ignore[arg-type]  # all that it needs
            response.begin()
            text = response.read(RESPONSE_BYTES_MAX)
            if response.length:
                raise ValueError("the response is truncated or too long")
            result = json.loads(text)
            if not isinstance(result, dict):
                raise ValueError("the response is not a JSON object")
            if response.will_close:
                self.closed_because = "the server closed the connection"
        except (OSError, EOFError, http.client.HTTPException, ValueError, RecursionError) as error:
            raise self.fail(describe_error(error)) from None
        if response.status == http.client.OK:
            return result
        code, reason = result.get("code"), str(result.get("error") or result.get("message") or response.reason)
        if (code in _REFUSED and _OVER_QUOTA not in reason) or endpoint == "auth/authenticate":
            raise OperationFailed(reason, code)
        raise self.fail(reason, code if isinstance(code, int) else None)


class EtcdRegisters(EtcdSession):
    """A session that stores registers and lists as etcd keys. Implements `ListClient`."""

    def __init__(self, connection: SocketLike, deadline_s: float, *, serializable: bool = False) -> None:
        super().__init__(connection, deadline_s)
        self._serializable = serializable

    def write(self, value: int) -> None:
        """Puts the key for `value`."""
        self.call("kv/put", {"key": _base64(_key(value)), "value": _base64(b"%d" % value)}, self.deadline_s)

    def read(self, value: int) -> int | None:
        """Returns the number stored in the key for `value`, or None if that key does not exist."""
        request = {"key": _base64(_key(value)), "serializable": self._serializable}
        response = self.call("kv/range", request, self.deadline_s)
        for pair in response.get("kvs", ()):
            return int(base64.b64decode(pair["value"]))
        return None

    def read_all(self, deadline_s: float) -> list[int]:
        """Returns all written values, by a linearizable read of their key range."""
        request = {"key": _base64(PREFIX), "range_end": _base64(AFTER), "keys_only": True}
        response = self.call("kv/range", request, deadline_s)
        return [int(base64.b64decode(pair["key"])[len(PREFIX) :]) for pair in response.get("kvs", ())]

    def append(self, key: int, value: int) -> list[int]:
        """Appends to list `key` by a transaction on its version, and returns the list. The value 0 only reads."""
        name = {"key": _base64(b"onethrone-lists/%d" % key)}

        def read() -> tuple[bytes, int]:
            response = self.call("kv/range", {**name, "serializable": self._serializable}, self.deadline_s)
            (pair,) = response.get("kvs") or [{}]
            return base64.b64decode(pair.get("value", "")), int(pair.get("version", 0))

        def swap(data: bytes, version: int, deadline_s: float) -> bool:
            compare = {**name, "target": "VERSION", "result": "EQUAL", "version": version}
            request = {"compare": [compare], "success": [{"request_put": {**name, "value": _base64(data)}}]}
            return bool(self.call("kv/txn", request, deadline_s).get("succeeded"))

        return append_by_cas(value, self.deadline_s, read, swap)


class _Stream(io.RawIOBase):
    """Adapts a connection to the socket interface of `http.client`, with one deadline for all sends and reads."""

    def __init__(self, connection: SocketLike, deadline: float) -> None:
        self._connection = connection
        self._deadline = deadline

    def makefile(self, mode: str) -> io.BufferedReader:
        """Returns a buffered reader of the connection, which `http.client.HTTPResponse` asks for."""
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def sendall(self, data: bytes) -> None:
        """Sends all data. Raises TimeoutError at the deadline."""
        self._connection.settimeout(remaining_s(self._deadline))
        self._connection.sendall(data)

    def readinto(self, buffer: Any) -> int:
        """Receives into `buffer`, and returns the number of bytes. Raises TimeoutError at the deadline."""
        self._connection.settimeout(remaining_s(self._deadline))
        data = self._connection.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def _key(value: int) -> bytes:
    """Returns the etcd key of the register for `value`."""
    return PREFIX + b"%010d" % value


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
