"""One session with a NATS server: requests and responses, over NATS's text protocol.

A request is a message with a reply address, an *inbox*:

    -> PUB $JS.API.STREAM.INFO.S1 inbox.5f3a.7 0\\r\\n\\r\\n
    <- MSG inbox.5f3a.7 1 154\\r\\n{"type": "io.nats.jetstream.api.v1.stream_info_response", ...}\\r\\n

If a request has no responders, the server itself responds with the status 503 in a header (HMSG).

This file also runs on hosts: it needs the standard library only, and Python 3.9.
"""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Any

USER, SYSTEM_USER = "onethrone", "system"
"""The users of the account that owns the streams, and of the one that administers the cluster."""
LISTEN_S = 60.0
"""Maximum seconds that a subscriber waits for a message."""
LINE_MAX_BYTES = 64 << 10
MESSAGE_MAX_BYTES = 64 << 20


class NatsError(Exception):
    """The server closed the session, or violated the NATS protocol."""


class NoResponders(Exception):
    """No server is currently listening for this request, so it had no effect."""


class NatsSession:
    """A NATS session over a socket-like connection.

    `user` is either one of our own user names, whose password equals the name, or the login fields of the CONNECT
    message.
    """

    def __init__(self, connection: Any, user: str | Mapping[str, str], deadline_s: float) -> None:
        """Performs the handshake and logs in, within `deadline_s`. Raises OSError or NatsError."""
        self._connection = connection
        self._unread = b""
        self._inbox = b"inbox.%s" % secrets.token_hex(8).encode()  # random, as an account's sessions share subjects
        self._requests = 0
        self._deadline = time.monotonic() + deadline_s
        self.server: dict[str, Any] = json.loads(self._line().partition(b" ")[2])
        """The server's INFO message, with its `server_id`."""
        login = {"user": user, "pass": user} if isinstance(user, str) else user
        options = {**login, "verbose": False, "headers": True, "no_responders": True}
        self._send(b"CONNECT %s\r\nSUB %s.* 1\r\nPING\r\n" % (json.dumps(options).encode(), self._inbox))
        while self._line() != b"PONG":
            pass

    def request(self, subject: str, body: bytes, deadline_s: float, header: str = "") -> bytes:
        """Send a request, and return the response. Raises NoResponders, OSError or NatsError."""
        self._deadline = time.monotonic() + deadline_s
        self._requests += 1
        inbox = b"%s.%d" % (self._inbox, self._requests)
        if header:
            head = f"NATS/1.0\r\n{header}\r\n\r\n".encode()
            self._send(
                b"HPUB %s %s %d %d\r\n%s\r\n" % (subject.encode(), inbox, len(head), len(head + body), head + body)
            )
        else:
            self._send(b"PUB %s %s %d\r\n%s\r\n" % (subject.encode(), inbox, len(body), body))
        while True:
            recipient, head, message = self._message()
            if recipient != inbox:  # a late response to an earlier request
                continue
            if head.startswith(b"NATS/1.0 503"):
                raise NoResponders(f"no responders for {subject}")
            return message

    def request_json(self, subject: str, body: dict[str, Any], deadline_s: float, header: str = "") -> dict[str, Any]:
        """Like `request`, for a body and a response that are JSON objects."""
        try:
            response = json.loads(self.request(subject, json.dumps(body).encode() if body else b"", deadline_s, header))
        except (ValueError, RecursionError):
            response = None
        if not isinstance(response, dict):
            raise NatsError(f"{subject}: the response is not a JSON object")
        return response

    def messages(self, subject: str) -> Iterator[tuple[str, bytes]]:
        """Subscribe to a subject, which may have wildcards, and yield its messages. Raises OSError or NatsError."""
        self._deadline = time.monotonic() + LISTEN_S
        self._send(b"SUB %s 2\r\n" % subject.encode())
        while True:
            self._deadline = time.monotonic() + LISTEN_S
            recipient, _, message = self._message()
            yield recipient.decode("utf-8", "replace"), message

    def _send(self, data: bytes) -> None:
        """Sends data within the current deadline."""
        self._connection.settimeout(self._remaining_s())
        self._connection.sendall(data)

    def _line(self) -> bytes:
        """Returns the next protocol line, answering and skipping PINGs. Raises NatsError for a server error."""
        while True:
            while b"\r\n" not in self._unread:
                if len(self._unread) > LINE_MAX_BYTES:
                    raise NatsError(f"the server sent a line longer than {LINE_MAX_BYTES} bytes")
                self._receive()
            line, _, self._unread = self._unread.partition(b"\r\n")
            if line == b"PING":
                self._send(b"PONG\r\n")
            elif line.startswith(b"-ERR"):
                raise NatsError(line[4:].decode("utf-8", "replace").strip(" '"))
            else:
                return line

    def _message(self) -> tuple[bytes, bytes, bytes]:
        """Waits for the next message, and returns its subject, headers and body."""
        while True:
            line = self._line()
            kind, *fields = line.split()
            if kind in (b"MSG", b"HMSG"):
                break
        head = int(fields[-2]) if kind == b"HMSG" else 0
        size = int(fields[-1])
        if not 0 <= head <= size <= MESSAGE_MAX_BYTES:
            raise NatsError(f"invalid message size: {size} bytes")
        try:
            while len(self._unread) < size + 2:
                self._receive()
        except TimeoutError:  # put the line back, so that the next call can read the whole message
            self._unread = line + b"\r\n" + self._unread
            raise
        data, self._unread = self._unread[:size], self._unread[size + 2 :]
        return fields[0], data[:head], data[head:]

    def _receive(self) -> None:
        """Receives more data into the buffer, within the current deadline. Raises NatsError at EOF."""
        self._connection.settimeout(self._remaining_s())
        data = self._connection.recv(1 << 16)
        if not data:
            raise NatsError("the server closed the connection")
        self._unread += data

    def _remaining_s(self) -> float:
        """Returns the seconds until the current deadline. Raises TimeoutError if it has passed."""
        remaining_s = self._deadline - time.monotonic()
        if remaining_s <= 0:
            raise TimeoutError("no answer in time")
        return remaining_s
