"""The proxy between one candidate and its lock service, which sees each request, and can break it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from onethrone.plugins.leases.experiments.namespaces import NamespaceHost
from onethrone.plugins.leases.experiments.protocols.interface import StoreProtocol, StoreRequest
from onethrone.plugins.leases.injector import pipes
from onethrone.plugins.leases.injector.lookups.interface import Streams
from onethrone.plugins.leases.nemesis.break_requests import DELAY_REPLY, ERROR, LOSE_REPLY, LOSE_REQUEST


class Route(NamedTuple):
    """How candidates reach the lock service.

    Attributes:
        endpoint: The address and the port at which they expect it.
        protocol: What they speak.
        connect: Opens a connection to the real server, with TLS if it needs that.
        tls: The settings with which to accept a candidate's connection, if it expects TLS.
        linger_s: How long the server's side of a connection stays open after a fault has reset the candidate's side.
    """

    endpoint: tuple[str, int]
    protocol: StoreProtocol
    connect: Callable[[], Awaitable[Streams]]
    tls: ssl.SSLContext | None
    linger_s: float


@dataclass(eq=False)
class Breakage:
    """An active `break-requests` fault. `left` is how many more requests it breaks, or None for all."""

    how: str
    left: int | None
    hits: int = 0
    is_over: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(eq=False)
class _Connection:
    to_candidate: asyncio.StreamWriter
    awaited: list[Breakage] = field(default_factory=list)
    """The faults that have hit a request, and wait for its reply."""
    is_cut: bool = False

    def cut(self) -> None:
        """Resets the candidate's side."""
        self.is_cut = True
        pipes.reset(self.to_candidate)


class RequestProxy:
    """Listens on a candidate's host, in the place of the lock service.

    Args:
        host: The candidate's host.
        route: Where to listen, and where to pass requests on to.
        on_request: Called before each request that has a name. A fault that it starts hits that request.
        before_reply: Awaited before each reply that is passed on or lost.
    """

    def __init__(
        self,
        host: NamespaceHost,
        route: Route,
        on_request: Callable[[StoreRequest], None],
        before_reply: Callable[[], Awaitable[None]],
    ) -> None:
        self._host, self._route = host, route
        self._on_request, self._before_reply = on_request, before_reply
        self.breakages: dict[str, Breakage] = {}
        """The active faults by id."""
        self._server: asyncio.Server | None = None
        self._connections: set[_Connection] = set()

    async def listen(self) -> None:
        """Accepts connections from now on."""
        listener = self._host.socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(self._route.endpoint)
        self._server = await asyncio.start_server(self._serve, sock=listener, ssl=self._route.tls)

    def refuse(self) -> None:
        """Resets the open connections, and refuses new ones until `listen` is called."""
        if self._server is not None:
            # asyncio cannot finish a connection that it has accepted after its server is closed, so those go first.
            loop = asyncio.get_running_loop()
            loop.remove_reader(self._server.sockets[0].fileno())
            loop.call_soon(self._server.close)
            self._server = None
        for connection in self._connections:
            connection.cut()

    async def _serve(self, from_candidate: asyncio.StreamReader, to_candidate: asyncio.StreamWriter) -> None:
        connection = _Connection(to_candidate)
        if self._server is None:  # its TLS handshake ended after `refuse`
            connection.cut()
            return
        self._connections.add(connection)
        try:
            from_store, to_store = await self._route.connect()
            replies = asyncio.create_task(
                pipes.pass_replies(from_store, to_candidate, lambda: self._on_reply(connection))
            )
            await pipes.pass_requests(self._copy_requests(from_candidate, to_store, connection), to_store, replies)
            to_candidate.close()
        except OSError:
            connection.cut()
        finally:
            self._connections.discard(connection)

    async def _copy_requests(
        self, from_candidate: asyncio.StreamReader, to_store: asyncio.StreamWriter, connection: _Connection
    ) -> None:
        """Sends the candidate's requests on, as far as the faults let them through. Raises OSError."""
        try:
            async with contextlib.aclosing(self._route.protocol.requests(from_candidate)) as requests:  # type: ignore[type-var]
                async for request in requests:
                    if request.name:
                        self._on_request(request)
                    if not connection.is_cut:
                        to_store.write(self._as_broken(request, connection))
                        await to_store.drain()
        finally:
            if connection.is_cut:
                await asyncio.sleep(self._route.linger_s)

    def _as_broken(self, request: StoreRequest, connection: _Connection) -> bytes:
        """Applies the active faults to a request, and returns what is left to send to the lock service."""
        if not request.name:
            return request.data
        for breakage in self.breakages.values():
            if breakage.left == 0 or (breakage.how == ERROR and request.error is None):
                continue
            if breakage.left is not None:
                breakage.left -= 1
            if breakage.how == LOSE_REQUEST:
                breakage.hits += 1
                connection.cut()
                return b""
            if breakage.how == ERROR and request.error is not None:
                breakage.hits += 1
                connection.to_candidate.write(request.error.to_candidate)
                return request.error.to_store
            if breakage.left is not None:
                connection.awaited.append(breakage)
        return request.data

    async def _on_reply(self, connection: _Connection) -> None:
        """Returns when the reply that has arrived may be passed on. Raises OSError if it is lost."""
        lasting = [breakage for breakage in self.breakages.values() if breakage.left is None]
        breakages = [each for each in (*connection.awaited, *lasting) if not each.is_over.is_set()]
        connection.awaited.clear()
        for breakage in breakages:
            if breakage.how == DELAY_REPLY:
                breakage.hits += 1
                await self._before_reply()  # the lock may have changed hands, although the candidate cannot know yet
                await breakage.is_over.wait()
        await self._before_reply()
        for breakage in breakages:
            if breakage.how == LOSE_REPLY:
                breakage.hits += 1
                connection.cut()
        if connection.is_cut:
            raise ConnectionResetError
