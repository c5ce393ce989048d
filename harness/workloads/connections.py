"""What the sessions of all protocols share: a connection, and how it is closed."""

from __future__ import annotations

import contextlib
import socket
import time

from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown, SocketLike


class ClientSession:
    """One session over one connection, for one thread: the part of `RegisterClient` that is the same everywhere."""

    def __init__(self, connection: SocketLike, deadline_s: float) -> None:
        self._connection = connection
        self._deadline_s = deadline_s
        self._closed_because = ""
        """Empty while the session is usable."""

    @property
    def usable(self) -> bool:
        return not self._closed_because

    def close(self) -> None:
        self._closed_because = self._closed_because or "closed"
        disconnect(self._connection)

    def abort(self) -> None:
        disconnect(self._connection)

    def _check_usable(self) -> None:
        """Raise `OperationFailed` if the session is closed, because then nothing is sent."""
        if self._closed_because:
            raise OperationFailed(f"not sent: the session is closed ({self._closed_because})")

    def _fail(self, reason: str, code: int | None = None) -> OutcomeUnknown:
        """Mark the session as unusable, and return the exception for the caller to raise."""
        self._closed_because = self._closed_because or reason
        return OutcomeUnknown(reason, code)

    def _exchange_line(self, request: bytes, deadline_s: float, bytes_max: int) -> bytes:
        """Send a line and receive one, from a server that only speaks when asked.  Raises OSError or EOFError."""
        deadline = time.monotonic() + deadline_s
        self._connection.settimeout(max(0.01, deadline_s))
        self._connection.sendall(request + b"\n")
        response = bytearray()
        while not response.endswith(b"\n"):
            self._connection.settimeout(remaining_s(deadline))
            data = self._connection.recv(1 << 16)
            response += data
            if not data or len(response) > bytes_max:
                raise EOFError("the response is truncated or too long")
        return bytes(response)


def remaining_s(deadline: float) -> float:
    """Seconds until a deadline on the monotonic clock.  Raises TimeoutError if it has passed."""
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds


def disconnect(connection: SocketLike) -> None:
    """Close a connection, and wake any thread that is blocked on it."""
    # For an SSH channel, `close` does both.  An EOF could follow another thread's CLOSE (`ssh.remote`, rule 6).
    if isinstance(connection, socket.socket):
        with contextlib.suppress(OSError):  # it may be closed already
            connection.shutdown(socket.SHUT_RDWR)
    with contextlib.suppress(OSError, EOFError):
        connection.close()


def has_hung_up(connection: SocketLike | None) -> bool:
    """Whether the other end has closed it.  Only an SSH channel knows that without being read."""
    return bool(getattr(connection, "eof_received", False) or getattr(connection, "closed", False))


def describe_error(error: BaseException) -> str:
    """Why a connection failed."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    return str(error) or type(error).__name__
