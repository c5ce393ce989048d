"""The interface through which a proxy understands a lock service's protocol."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import ClassVar, NamedTuple


class ErrorReply(NamedTuple):
    """How to fail a request without executing it, in a way that the real server can fail it too.

    Attributes:
        to_store: What to send to the server instead of the request. If the server answers that with the error, the
            replies to pipelined requests stay in order.
        to_candidate: What to answer at once.
    """

    to_store: bytes = b""
    to_candidate: bytes = b""


class StoreRequest(NamedTuple):
    """The next part of what a candidate sends on one connection.

    Attributes:
        data: The bytes to send to the server.
        name: The type of the request, such as "SET" or "PUT leases". It is the same in every run of a program, has at
            most 50 characters, and quotes no value. None for what is no request of its own, such as flow control.
        is_routine: Whether it only sets up a connection or checks it, and so has nothing to do with any lock. A
            heartbeat that keeps a session alive is not routine.
        error: How to fail it, if the protocol has a passing error for it.
    """

    data: bytes
    name: str | None = None
    is_routine: bool = False
    error: ErrorReply | None = None


class StoreProtocol(ABC):
    """One lock service's protocol, for all connections of one experiment.

    Args:
        namespace: If experiments share the server, the seven letters and digits that keep this one's data apart.
    """

    uses_tls: ClassVar[bool] = False
    """Whether the proxy has to end the candidate's TLS session, and start its own with the server."""
    is_shared: ClassVar[bool] = False
    """Whether the server is so expensive that all experiments share one."""

    def __init__(self, namespace: str = "") -> None:
        self.namespace = namespace

    @abstractmethod
    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        """Yields all that arrives on one connection, until it ends. Bytes that make no sense pass without a name."""
