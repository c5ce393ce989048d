"""The interface through which a proxy understands a lock service's protocol."""

from __future__ import annotations

import asyncio
import contextlib
import re
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Mapping
from typing import ClassVar, NamedTuple

from onethrone.plugins.leases.injector.lookups.interface import Connect

NAME_LENGTH_MAX = 50
REQUEST_BYTES_MAX = 16 << 20
"""Maximum size of a request. A larger one, and the rest of its connection, pass without a name."""
_READ_BYTES = 1 << 16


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

    async def prepare(self, connect: Connect, environment: Mapping[str, str]) -> None:  # noqa: B027 (optional)
        """Creates the experiment's namespace on a shared server, before any candidate starts.

        The arguments are those of a `Lookup`. The caller sets the timeout.

        Raises:
            OSError, EOFError: The server did not answer, or answered with an error.
        """

    async def clean_up(self, connect: Connect, environment: Mapping[str, str]) -> None:  # noqa: B027 (optional)
        """Deletes what the experiment left on a shared server. Arguments and errors are those of `prepare`."""


class RequestReader:
    """Reads a connection piece by piece, and keeps the bytes until they are taken, so that none is ever lost.

    Its methods raise EOFError when the connection ends, and ValueError when a request is too large.
    """

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self._buffer = bytearray()
        self._position = 0

    async def peek(self, size: int) -> bytes:
        """Returns the next `size` bytes, and leaves them to be read again."""
        end = self._position + size
        if size < 0 or end > REQUEST_BYTES_MAX:
            raise ValueError(f"a request cannot have a part of {size} bytes")
        while len(self._buffer) < end:
            await self._receive()
        return bytes(self._buffer[self._position : end])

    async def read(self, size: int) -> bytes:
        """Returns the next `size` bytes."""
        data = await self.peek(size)
        self._position += size
        return data

    async def read_line(self) -> bytes:
        """Returns the next line, with its line ending."""
        while (end := self._buffer.find(b"\n", self._position)) < 0:
            if len(self._buffer) - self._position > _READ_BYTES:
                raise ValueError("a line is too long")
            await self._receive()
        return await self.read(end + 1 - self._position)

    async def read_some(self) -> bytes:
        """Returns all that has arrived and was not read yet, which is at least one byte."""
        await self.peek(1)
        return await self.read(len(self._buffer) - self._position)

    def unread(self, size: int) -> None:
        """Puts back the last `size` bytes that were read, because they belong to the next request."""
        self._position -= size

    def take(self) -> bytes:
        """Returns all that was read since the last call."""
        data = bytes(self._buffer[: self._position])
        del self._buffer[: self._position]
        self._position = 0
        return data

    async def rest(self) -> AsyncIterator[StoreRequest]:
        """Yields all that was not taken, and all that still arrives, without a name."""
        if self._buffer:
            self._position = len(self._buffer)
            yield StoreRequest(self.take())
        while data := await self._reader.read(_READ_BYTES):
            yield StoreRequest(data)

    async def _receive(self) -> None:
        data = await self._reader.read(_READ_BYTES)
        if not data:
            raise EOFError
        self._buffer += data


async def split_requests(
    reader: asyncio.StreamReader, parse: Callable[[RequestReader], AsyncIterator[StoreRequest]]
) -> AsyncIterator[StoreRequest]:
    """Yields the requests that `parse` finds. If it returns or raises ValueError, the rest passes without a name."""
    incoming = RequestReader(reader)
    with contextlib.suppress(EOFError, ValueError):
        async for request in parse(incoming):
            yield request
    async for request in incoming.rest():
        yield request


def request_name(*words: str) -> str:
    """Joins words into the name of a request, with only the characters that a schedule accepts."""
    name = " ".join(word for word in words if word)
    return re.sub(r"[^A-Za-z0-9 _./-]", "_", name[:NAME_LENGTH_MAX]).strip()
