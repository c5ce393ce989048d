"""The two directions of a connection through a proxy."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Awaitable
from typing import Callable

CHUNK_BYTES = 64 << 10
_NO_LINGER = struct.pack("ii", 1, 0)


def reset(writer: asyncio.StreamWriter) -> None:
    """Ends a connection with a TCP reset."""
    if connection := writer.get_extra_info("socket"):
        with contextlib.suppress(OSError):  # it is closed already
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
    writer.transport.abort()


async def pass_replies(
    from_store: asyncio.StreamReader, to_candidate: asyncio.StreamWriter, before_reply: Callable[[], Awaitable[None]]
) -> None:
    """Passes on what the lock service sends, and ends the candidate's connection as the lock service ends its own.

    `before_reply` is awaited before each piece, and before the end. It may raise OSError to reset the connection.
    """
    try:
        while True:
            data = await from_store.read(CHUNK_BYTES)
            await before_reply()
            if not data:
                to_candidate.close()
                return
            to_candidate.write(data)
            await to_candidate.drain()
    except OSError:
        reset(to_candidate)


async def pass_requests(
    copy: Awaitable[None], to_store: asyncio.StreamWriter, replies: asyncio.Future[None], linger_s: float = 60.0
) -> None:
    """Awaits `copy`, which sends the candidate's requests, and then ends the connection as the candidate did.

    A candidate that only closes its own direction gets the remaining `replies`, for up to `linger_s`.
    """
    try:
        await copy
        if to_store.can_write_eof():
            to_store.write_eof()
            await asyncio.wait([replies], timeout=linger_s)
        to_store.close()
    except OSError:
        reset(to_store)
    finally:
        replies.cancel()


async def copy_bytes(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copies everything from one connection to another. Raises OSError."""
    while data := await reader.read(CHUNK_BYTES):
        writer.write(data)
        await writer.drain()
