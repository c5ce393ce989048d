"""The interface between the workload and a system's clients. Plug-ins import it as `onethrone.systems`.

A *register* is an integer that has either been written or not. A client is one session on one server, and
one thread uses it. Every call has one of Jepsen's three outcomes:

*   It returns. The operation happened, and this is its result (`ok`).
*   It raises `OperationFailed`. The operation certainly did not happen (`fail`).
*   It raises `OutcomeUnknown`. The operation may or may not have happened (`info`), and the session is unusable.

The rules: never send a request twice, and finish every call within its deadline, even if data keeps trickling in.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple, Protocol, runtime_checkable


class SocketLike(Protocol):
    """A connection to a server: the methods that `socket.socket` and `paramiko.Channel` have in common."""

    def sendall(self, data: bytes, /) -> object:
        """Send data.

        Args:
            data: The bytes, all of which are sent.

        Returns:
            An unspecified value, which is ignored.

        Raises:
            OSError: The connection failed or timed out.
        """

    def recv(self, count: int, /) -> bytes:
        """Wait for data.

        Args:
            count: Maximum number of bytes.

        Returns:
            At least one byte, or none if the server closed the connection.

        Raises:
            OSError: The connection failed or timed out.
        """

    def settimeout(self, timeout: float | None, /) -> None:
        """Limit how long later calls block.

        Args:
            timeout: Seconds, or None for no limit.
        """

    def shutdown(self, how: int, /) -> None:
        """Shut the connection down, which wakes a thread that is blocked on it.

        Args:
            how: `socket.SHUT_RD`, `socket.SHUT_WR` or `socket.SHUT_RDWR`.
        """

    def close(self) -> None:
        """Close the connection."""


Connect = Callable[[int], SocketLike]
"""Opens a connection to a TCP port of one host, through SSH. It has a deadline of its own, and raises `OSError`,
`EOFError` or `HarnessError`."""


class ClientError(Exception):
    """The base class for failed client calls. Raise `OperationFailed` or `OutcomeUnknown` instead.

    Args:
        message: What went wrong. It goes into the op's `error` field.
        code: The server's own error code, if it sent one.
    """

    def __init__(self, message: str, code: int | None = None) -> None:
        super().__init__(message)
        self.code = code


class OperationFailed(ClientError):
    """The operation certainly did not happen (Jepsen's `fail`). If unsure, raise `OutcomeUnknown`."""


class ClientNotStarted(OperationFailed):
    """The client itself is broken, so it has no session. If this happens on every host, the run stops."""


class OutcomeUnknown(ClientError):
    """The operation may or may not have happened (Jepsen's `info`). The session is not used again."""


class RegisterClient(Protocol):
    """A client session on one server."""

    @property
    def usable(self) -> bool:
        """False after a call has raised `OutcomeUnknown`, and after `close`."""

    def write(self, value: int) -> None:
        """Write a value, and return once the system has acknowledged it.

        Args:
            value: A positive integer that no client has written before.

        Raises:
            OperationFailed: The value was certainly not written.
            OutcomeUnknown: The value may have been written.
        """

    def read(self, value: int) -> int | None:
        """Look up a value on this server.

        A missing value may count as a stale read, so raise an exception for every error instead of returning None.

        Args:
            value: A value that some client has tried to write, or 0, which is never written.

        Returns:
            The value, or None if this server does not have it.

        Raises:
            ClientError: There was no valid response.
        """

    def read_all(self, deadline_s: float) -> Iterable[int]:
        """Read every value. If the server has not caught up with all committed writes, it is asked again.

        Args:
            deadline_s: Maximum seconds to wait. It replaces the session's deadline.

        Returns:
            The values, in any order. A value that is listed twice counts as written twice.

        Raises:
            ClientError: There was no complete response.
        """

    def close(self) -> None:
        """Close the session cleanly if the server responds promptly, and disconnect."""

    def abort(self) -> None:
        """Interrupt the call in progress, which then raises `OutcomeUnknown`. Any thread may call this."""


class ListClient(RegisterClient, Protocol):
    """A client session for a system that guarantees `linearizable`."""

    def append(self, key: int, value: int) -> Iterable[int]:
        """Atomically append a value to a list. You may implement this as a read and a compare-and-set.

        Args:
            key: Names the list, which is empty at first. `read_all` does not list its values.
            value: A positive integer that no client has appended before. With 0, only read the list, as `read` would.

        Returns:
            The list in order, including the new value. After an append, it may be empty if the system does not return
            the list.

        Raises:
            OperationFailed: The value was certainly not appended, as when the compare-and-set found another list.
            OutcomeUnknown: The value may have been appended.
        """


class Clients(Protocol):
    """A factory for sessions."""

    def connect(self, connect: Connect, deadline_s: float) -> RegisterClient:
        """Open a session.

        Args:
            connect: Opens a connection to a port of the server's host.
            deadline_s: Maximum seconds for each call of the session. Readers get a long timeout, and are interrupted
                with `abort`.

        Returns:
            The new session.

        Raises:
            OperationFailed: The server refused the session. The errors of `connect` may propagate, too.
            ClientNotStarted: The client itself does not work.
        """


class RoutedClient(NamedTuple):
    """A client that writes the way an application would: through a proxy, or by asking the Sentinels.

    The plug-in `applications` checks its writes, so a system with such a client lists that in `Profile.plugins`.

    Attributes:
        via: The name of that route in the history and the verdict, such as "haproxy:5000".
        sessions: Opens a session from a server's host. Only its `write` is used.
    """

    via: str
    sessions: Clients

    def proxy(self) -> tuple[str, list[int]]:
        """Splits `via` into its parts.

        Returns:
            The proxy's name and its ports, such as "haproxy" and [5000, 5001]. Without a proxy, there are no ports.
        """
        name, _, ports = self.via.partition(":")
        return name, [int(port) for port in ports.split(",") if port.isdecimal()]


class BurstLimits(NamedTuple):
    """The maximum load that a burst puts on a client: sessions per server, and writes per second."""

    sessions: int = 150
    rate_per_s: float = 300.0


@runtime_checkable
class CostlyClients(Protocol):
    """`Clients` that start a process for each session or operation."""

    def burst_limits(self) -> BurstLimits:
        """Limit the bursts of writes.

        Returns:
            The sessions and the rate that one host can afford.
        """

    def connect_for_burst(self, connect: Connect, deadline_s: float) -> RegisterClient:
        """Like `Clients.connect`, for a burst. It never delays the other sessions.

        Args:
            connect: Opens a connection to the server.
            deadline_s: Maximum seconds for each call of the session.

        Returns:
            The open session.
        """
