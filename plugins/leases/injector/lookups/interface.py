"""The interface of a lookup, which asks one server of a lock service who holds its locks."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Mapping
from typing import Callable, NamedTuple

KEYS_MAX = 100
"""Maximum number of keys in an answer. Each reply to a candidate waits for a lookup, so lookups must stay quick."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Connect = Callable[[], Awaitable[Streams]]
"""Opens a plain TCP connection to the server. Raises OSError."""


class Owner(NamedTuple):
    """Who holds one lock.

    Attributes:
        name: What tells this holder from the next, such as a session's id. It stays the same when the lock is renewed.
            It goes into the history, so a value that may be the user's data is hashed.
        expires_in_s: The seconds until the lock expires unless it is renewed, if the lock service tells.
    """

    name: str
    expires_in_s: float | None = None


class TooManyKeys(Exception):
    """The lock service has too many keys to list them before each reply."""


class Lookup(ABC):
    """Lists everything on a server that may be a lock. It only reads, and knows no library.

    Args:
        connect: Opens a connection to the server. A lookup keeps its connection until `close`.
        environment: The variables of a candidate, which have the login if the server needs one.
    """

    _streams: Streams | None = None

    def __init__(self, connect: Connect, environment: Mapping[str, str]) -> None:
        self.connect = connect
        self.environment = environment

    @abstractmethod
    async def owners(self) -> dict[str, Owner]:
        """Returns the owner of each lock that is held now, by its key. Calls never overlap.

        The caller sets the timeout, and calls `close` after an error. The next call then connects again.

        Raises:
            OSError, EOFError: The server did not answer, or answered with an error.
            TooManyKeys: There are more than `KEYS_MAX` locks, or too many other keys to find them quickly.
        """

    def close(self) -> None:
        """Closes the connection, if there is one."""
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None
