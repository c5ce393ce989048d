"""Names with several addresses: which of them to dial, and which of them to listen on.

Rules:

1.  All addresses of a name are tried within one attempt to dial.  The first is dialed at once, and each further one
    `STAGGER_S` after the one before (or as soon as that is refused), but all of them within the first half of the
    attempt.  The first that connects is used.  So a name whose IPv6 packets are dropped costs a quarter of a second.
2.  A lookup goes on when a dial gives up, and serves the next dial of that name: a slow resolver delays a connection,
    and does not prevent it.  No name is looked up twice at once.
    Each lookup has a thread of its own, which nobody waits for, not even at the end of the process.  The names of the
    configuration always get theirs.  Peers may name others in their initial messages: at most
    `MAX_UNKNOWN_LOOKUPS` of those are looked up at once, so names that never resolve delay only each other.  A literal
    address needs no lookup.
3.  A server listens on every address of its name that the host has, and logs the others.  An address that is in
    use, or may not be used, fails the listener.

Example: zk2 has fd00::2, whose packets are dropped, and 10.42.0.2.  `connect` begins with fd00::2, dials 10.42.0.2
after 250 ms, returns that connection, and closes the other socket.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import os
import socket
import threading
from typing import Any, Callable, Dict, Iterable, List, NamedTuple, Optional, Set

from onethrone.node.wire.messages import Address

STAGGER_S = 0.25
MAX_ADDRESSES = 16
MAX_UNKNOWN_LOOKUPS = 8
"""Maximum number of lookups of names outside the configuration that are in flight, or done and not yet used."""
LOOKUP_TTL_S = 10.0
"""Seconds for which the result of a lookup waits for the next dial."""

BACKLOG = 128
BIND_ATTEMPTS = 3
BIND_PAUSE_S = 1.0

_ABSENT = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


class ResolvedAddress(NamedTuple):
    """One address of a name, as getaddrinfo gives it."""

    family: int
    address: Any

    @property
    def host(self) -> str:
        return str(self.address[0])


class Resolver:
    """Looks names up (rule 2); `configured` are those that the configuration names."""

    def __init__(self, configured: Iterable[Address] = ()) -> None:
        self._configured = frozenset(configured)
        self._lookups: Dict[Address, asyncio.Future[List[ResolvedAddress]]] = {}

    def __len__(self) -> int:
        return len(self._lookups)

    async def resolve(self, address: Address) -> List[ResolvedAddress]:
        """The addresses of a name, best first.  Raises OSError or UnicodeError; may be cancelled, and asked again."""
        literal = _literal(address)
        if literal is not None:
            return literal
        lookup = self._lookups.get(address)
        if lookup is None:
            unknown = len(self._lookups.keys() - self._configured)
            if unknown >= MAX_UNKNOWN_LOOKUPS and address not in self._configured:
                raise OSError("%d DNS lookups of names outside the configuration are already in progress" % unknown)
            lookup = look_up(address)
            lookup.add_done_callback(lambda done: self._on_lookup_done(address, done))
            self._lookups[address] = lookup
        try:
            return await asyncio.shield(lookup)
        finally:
            if lookup.done():
                self._forget(address, lookup)

    def _on_lookup_done(self, address: Address, lookup: asyncio.Future[List[ResolvedAddress]]) -> None:
        if not lookup.cancelled():
            lookup.exception()  # it may have no other reader
            asyncio.get_running_loop().call_later(LOOKUP_TTL_S, self._forget, address, lookup)

    def _forget(self, address: Address, lookup: asyncio.Future[List[ResolvedAddress]]) -> None:
        if self._lookups.get(address) is lookup:
            del self._lookups[address]

    def close(self) -> None:
        for lookup in self._lookups.values():
            lookup.cancel()


def _literal(address: Address) -> Optional[List[ResolvedAddress]]:
    """Resolve a numeric address without blocking; None for a name."""
    try:
        return _addresses(address, socket.AI_NUMERICHOST)
    except (OSError, UnicodeError):
        return None


def _addresses(address: Address, flags: int = 0) -> List[ResolvedAddress]:
    host, port = address
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    return list(dict.fromkeys(ResolvedAddress(family, sockaddr) for family, _, _, _, sockaddr in results))[
        :MAX_ADDRESSES
    ]


def look_up(address: Address) -> asyncio.Future[List[ResolvedAddress]]:
    """Asks the system's resolver, in a thread that does not outlive the process."""
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[List[ResolvedAddress]] = loop.create_future()

    def complete(results: List[ResolvedAddress], error: Optional[Exception]) -> None:
        if answer.cancelled():
            return
        if error is None:
            answer.set_result(results)
        else:
            answer.set_exception(error)

    def resolve() -> None:
        results: List[ResolvedAddress] = []
        failure: Optional[Exception] = None
        try:
            results = _addresses(address)
        except Exception as error:  # noqa: BLE001 - it is for whoever waits for the answer
            failure = error
        with contextlib.suppress(RuntimeError):  # the loop is closed: the server has ended, and nobody waits
            loop.call_soon_threadsafe(complete, results, failure)

    try:
        threading.Thread(target=resolve, name="lookup", daemon=True).start()
    except RuntimeError as error:  # this user has too many threads
        raise OSError("cannot look up a name: %s" % error) from None
    return answer


async def connect(addresses: List[ResolvedAddress], within_s: float) -> socket.socket:
    """A socket that is connected to one of the addresses (rule 1).  Raises the OSError of the first one if all fail."""
    stagger_s = min(STAGGER_S, within_s / 2 / max(len(addresses), 1))
    waiting: Set[asyncio.Task[socket.socket]] = set()
    attempts: List[asyncio.Task[socket.socket]] = []
    winner = None
    try:
        while winner is None and (len(attempts) < len(addresses) or waiting):
            more = len(attempts) < len(addresses)
            if more:
                attempts.append(asyncio.get_running_loop().create_task(_connect(addresses[len(attempts)])))
                waiting.add(attempts[-1])
                more = len(attempts) < len(addresses)
            done, waiting = await asyncio.wait(
                waiting, timeout=stagger_s if more else None, return_when=asyncio.FIRST_COMPLETED
            )
            winner = next((task for task in attempts if task in done and task.exception() is None), None)
        if winner is None:
            raise attempts[0].exception() or OSError("it has no address")
        return winner.result()
    finally:
        for task in attempts:
            task.cancel()
            if task is not winner and task.done() and not task.cancelled() and task.exception() is None:
                task.result().close()


async def _connect(target: ResolvedAddress) -> socket.socket:
    sock = socket.socket(target.family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, target.address)
    except BaseException:
        sock.close()
        raise
    return sock


async def listeners(
    factory: Callable[[], asyncio.BaseProtocol], address: Address, backlog: int, warn: Callable[[str], None]
) -> List[asyncio.AbstractServer]:
    """Listeners on every address of the name that this host has (rule 3); an empty name is the wildcard.

    Raises OSError or UnicodeError, and then listens on none.
    """
    host, port = address
    loop = asyncio.get_running_loop()
    if not host:
        return [await loop.create_server(factory, None, port, reuse_address=True, backlog=backlog)]
    servers: List[asyncio.AbstractServer] = []
    absent: List[str] = []
    last = OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
    for target in await look_up(address):
        try:
            servers.append(await loop.create_server(factory, target.host, port, reuse_address=True, backlog=backlog))
        except OSError as error:
            if error.errno not in (*_ABSENT, None):  # from Python 3.13 on, asyncio drops the number of this error
                for server in servers:
                    server.close()
                raise
            absent.append(target.host)
            last = error
    if not servers:
        raise last
    for name in absent:
        warn("%s resolves to %s, which is not an address of this host; not listening on it" % (host, name))
    return servers


class BindError(Exception):
    """A port of ours cannot be listened on."""


async def listen(
    factory: Callable[[], asyncio.BaseProtocol],
    address: Address,
    label: str,
    log: Callable[[str, str], None],
    attempts: int = BIND_ATTEMPTS,
) -> List[asyncio.AbstractServer]:
    """Listeners on the addresses of a name; 0 attempts: tries until it is cancelled.  Raises `BindError`."""
    host, port = address
    for attempt in itertools.count(1):
        try:
            return await listeners(factory, address, BACKLOG, lambda text: log("WARN", label + ": " + text))
        except (OSError, UnicodeError, ValueError) as error:
            problem = "%s: cannot listen on %s port %d: %s" % (label, host or "any address,", port, reason(error))
            if attempt == attempts:
                raise BindError(problem) from None
        if attempt & (attempt - 1) == 0:  # the first, the second, the fourth ...: it may go on forever
            log("WARN", "%s; trying again every %g s (attempt %d)" % (problem, BIND_PAUSE_S, attempt))
        await asyncio.sleep(BIND_PAUSE_S)
    raise AssertionError("not reached")


def reason(error: Exception) -> str:
    """The operating system's message for the error."""
    number = getattr(error, "errno", None)
    if isinstance(number, int) and number > 0:
        return os.strerror(number)
    return getattr(error, "strerror", None) or str(error)  # a name that is not known has a number of its own
