"""Resolves host names, and connects to or listens on names that have several addresses.

Rules:

1.  One connection attempt tries all addresses of a name. The first is dialed at once. Each further address is dialed
    `STAGGER_S` later, or as soon as the previous one refuses, and all within the first half of the attempt. The first
    to connect is used. So a name whose IPv6 packets are dropped costs a quarter of a second.
2.  A DNS lookup continues when a dial gives up, and the next dial of that name uses its result. A slow resolver thus
    delays a connection but does not prevent it. No name is looked up twice at once.
    Each lookup runs in its own daemon thread. Names in the configuration are always looked up. Peers may send other
    names in their initial messages. At most `MAX_UNKNOWN_LOOKUPS` of those are looked up at once, so names that never
    resolve only delay each other. A numeric address needs no lookup.
3.  A server listens on every address of its name that the host has, and logs the others. Listening fails if an
    address is in use or not permitted.

Example: zk2 has fd00::2, whose packets are dropped, and 10.42.0.2. `connect` begins with fd00::2, dials 10.42.0.2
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
        """The IP address as text, without the port."""
        return str(self.address[0])


class Resolver:
    """Resolves names in the background, sharing each lookup among dials. Only `configured` names have no limit."""

    def __init__(self, configured: Iterable[Address] = ()) -> None:
        self._configured = frozenset(configured)
        self._lookups: Dict[Address, asyncio.Future[List[ResolvedAddress]]] = {}

    def __len__(self) -> int:
        return len(self._lookups)

    async def resolve(self, address: Address) -> List[ResolvedAddress]:
        """Returns the addresses of a name, best first. Raises OSError or UnicodeError.

        If the call is canceled, the lookup continues, and the next call uses its result.
        """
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
        """Schedules a finished lookup to be forgotten after `LOOKUP_TTL_S`."""
        if not lookup.cancelled():
            lookup.exception()  # retrieve it, or asyncio logs it if no dial is waiting
            asyncio.get_running_loop().call_later(LOOKUP_TTL_S, self._forget, address, lookup)

    def _forget(self, address: Address, lookup: asyncio.Future[List[ResolvedAddress]]) -> None:
        """Removes a lookup from the cache, unless a newer lookup has replaced it."""
        if self._lookups.get(address) is lookup:
            del self._lookups[address]

    def close(self) -> None:
        """Cancels all pending lookups."""
        for lookup in self._lookups.values():
            lookup.cancel()


def _literal(address: Address) -> Optional[List[ResolvedAddress]]:
    """Resolves a numeric IP address without blocking. Returns None if the host is a name."""
    try:
        return _addresses(address, socket.AI_NUMERICHOST)
    except (OSError, UnicodeError):
        return None


def _addresses(address: Address, flags: int = 0) -> List[ResolvedAddress]:
    """Returns up to `MAX_ADDRESSES` distinct addresses of a host, from a blocking call to getaddrinfo."""
    host, port = address
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    distinct = dict.fromkeys(ResolvedAddress(family, sockaddr) for family, _, _, _, sockaddr in results)
    return list(distinct)[:MAX_ADDRESSES]


def look_up(address: Address) -> asyncio.Future[List[ResolvedAddress]]:
    """Starts a DNS lookup in a daemon thread, and returns a future for the addresses."""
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
    """Returns a socket connected to whichever address answers first. If all fail, raises the first address's OSError.

    The attempts are staggered, and all start within half of `within_s`. The caller must enforce the timeout.
    """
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
    """Returns a non-blocking socket that is connected to one address. Closes it on failure or cancellation."""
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
    """Returns a listener for each address of the name that this host has. An empty name means all interfaces.

    Raises OSError or UnicodeError, and then listens on no address.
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
    """The server cannot listen on one of its ports."""


async def listen(
    factory: Callable[[], asyncio.BaseProtocol],
    address: Address,
    label: str,
    log: Callable[[str, str], None],
    attempts: int = BIND_ATTEMPTS,
) -> List[asyncio.AbstractServer]:
    """Returns listeners on a name's addresses, trying once a second. Raises BindError after `attempts` (0: never)."""
    host, port = address
    for attempt in itertools.count(1):
        try:
            return await listeners(factory, address, BACKLOG, lambda text: log("WARN", label + ": " + text))
        except (OSError, UnicodeError, ValueError) as error:
            problem = "%s: cannot listen on %s port %d: %s" % (label, host or "any address,", port, reason(error))
            if attempt == attempts:
                raise BindError(problem) from None
        if attempt & (attempt - 1) == 0:  # log only attempts 1, 2, 4, ...: the retries may never end
            log("WARN", "%s; trying again every %g s (attempt %d)" % (problem, BIND_PAUSE_S, attempt))
        await asyncio.sleep(BIND_PAUSE_S)
    raise AssertionError("not reached")


def reason(error: Exception) -> str:
    """Returns the operating system's message for an error, or else the error's own text."""
    number = getattr(error, "errno", None)
    if isinstance(number, int) and number > 0:
        return os.strerror(number)
    return getattr(error, "strerror", None) or str(error)  # a name that is not known has a number of its own
