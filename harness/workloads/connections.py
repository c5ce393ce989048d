"""What sessions have in common, whatever protocol they speak: a connection, and how it ends."""

from __future__ import annotations

import contextlib

from onethrone.harness.workloads.base import OperationFailed, OutcomeUnknown, SocketLike


class ClientSession:
    """One session over one connection, used by one thread: the part of `RegisterClient` that no protocol changes."""

    def __init__(self, connection: SocketLike, deadline_s: float) -> None:
        self._connection = connection
        self._deadline_s = deadline_s
        self._broken = ""
        """Why the session is over; empty while it is not."""

    @property
    def usable(self) -> bool:
        """False once a call ended as `OutcomeUnknown`, or after `close`."""
        return not self._broken

    def close(self) -> None:
        """Hang up."""
        self._broken = self._broken or "closed"
        disconnect(self._connection)

    def abort(self) -> None:
        """Wake the thread that waits in a call of this session; the call ends as `OutcomeUnknown`.  Any thread may call it."""
        disconnect(self._connection)

    def _check_usable(self) -> None:
        """Raises `OperationFailed`: nothing is sent when the session is over."""
        if self._broken:
            raise OperationFailed(f"not sent: the session is over ({self._broken})")

    def _break(self, why: str, code: int | None = None) -> OutcomeUnknown:
        """The session is over.  Returns what the call has to raise."""
        self._broken = self._broken or why
        return OutcomeUnknown(why, code)


def disconnect(connection: SocketLike) -> None:
    """Close it, and wake the thread that waits for its data."""
    with contextlib.suppress(OSError, EOFError):  # it may be gone already, which is what is wanted
        connection.shutdown(2)
    with contextlib.suppress(OSError, EOFError):
        connection.close()


def describe_error(error: BaseException) -> str:
    """Why a connection failed."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    return str(error) or type(error).__name__
