"""Splits the Redis protocol, RESP, into commands."""

import asyncio
import hashlib
import re
from collections.abc import AsyncIterator

from onethrone.plugins.leases.experiments.protocols.interface import (
    ErrorReply,
    RequestReader,
    StoreProtocol,
    StoreRequest,
    request_name,
    split_requests,
)
from onethrone.plugins.leases.injector.lookups.redis import encode_command

_COMMAND = re.compile(rb"[A-Za-z][A-Za-z0-9_.]{0,39}")
_ROUTINE = {
    "ACL", "AUTH", "CLIENT", "CLUSTER", "COMMAND", "CONFIG", "ECHO", "FUNCTION", "HELLO", "INFO", "MODULE", "PING",
    "QUIT", "READONLY", "READWRITE", "RESET", "ROLE", "SCRIPT", "SELECT", "SENTINEL",
}  # fmt: skip
_CHANGES_CONNECTION = {
    "DISCARD", "EXEC", "MONITOR", "MULTI", "PSUBSCRIBE", "PUNSUBSCRIBE", "SSUBSCRIBE", "SUBSCRIBE", "SUNSUBSCRIBE",
    "UNSUBSCRIBE", "UNWATCH", "WATCH",
}  # fmt: skip
"""Commands that have no error. A client sends further commands that rely on them before it reads their reply."""
_NEEDS_MEMORY = {
    "EVAL", "EVALSHA", "FCALL", "GETSET", "HINCRBY", "HMSET", "HSET", "HSETNX", "INCR", "INCRBY", "LPUSH", "MSET",
    "MSETNX", "PSETEX", "RPUSH", "SADD", "SET", "SETEX", "SETNX", "XADD", "ZADD",
}  # fmt: skip
"""Commands that a full server can refuse. A server that runs a slow script refuses the others too."""


def _failing_script(message: str) -> ErrorReply:
    """Returns a substitute that Redis answers with an error, in its place among pipelined commands."""
    return ErrorReply(to_store=encode_command("EVAL", "return {err = ARGV[1]}", "0", message))


# LOADING would fit every command, but most clients retry it themselves, so the lock library would never see it.
_OUT_OF_MEMORY = _failing_script("OOM command not allowed when used memory > 'maxmemory'.")
_BUSY = _failing_script("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")


class RedisProtocol(StoreProtocol):
    """Names a request after its command, and a script also after the start of its SHA-1, as in "EVAL 3f2a"."""

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        return split_requests(reader, _commands)


async def _commands(incoming: RequestReader) -> AsyncIterator[StoreRequest]:
    """Yields the commands of one connection."""
    in_transaction = False
    while True:
        words = await _read_words(incoming)
        if not words or not _COMMAND.fullmatch(words[0]):
            yield StoreRequest(incoming.take())
            continue
        command = words[0].decode().upper()
        # In a transaction, Redis would queue the substitute and execute the other commands. A real error aborts all.
        error = None if in_transaction else _error(command)
        if command == "MULTI":
            in_transaction = True
        elif command in {"EXEC", "DISCARD", "RESET"}:
            in_transaction = False
        yield StoreRequest(incoming.take(), _name(command, words[1:]), command in _ROUTINE, error)


async def _read_words(incoming: RequestReader) -> list[bytes]:
    """Reads one command: an array of strings, or a plain line, which Redis calls an inline command."""
    line = await incoming.read_line()
    if not line.startswith(b"*"):
        return line.split()
    words = []
    for _ in range(int(line[1:])):
        header = await incoming.read_line()
        if not header.startswith(b"$"):
            raise ValueError("a command may only contain strings")
        words.append(await incoming.read(int(header[1:])))
        await incoming.read(len(b"\r\n"))
    return words


def _name(command: str, arguments: list[bytes]) -> str:
    """Returns the type of a request. Whether a script is sent by its text or its hash depends on the server's cache."""
    if not arguments:
        return command
    if command in {"EVAL", "EVAL_RO"}:
        return request_name("EVAL", hashlib.sha1(arguments[0], usedforsecurity=False).hexdigest()[:4])
    if command in {"EVALSHA", "EVALSHA_RO"}:
        return request_name("EVAL", arguments[0][:4].decode(errors="replace").lower())
    if command in {"FCALL", "FCALL_RO"}:
        return request_name("FCALL", arguments[0].decode(errors="replace"))
    if command == "SET" and b"NX" in map(bytes.upper, arguments[2:]):  # or heartbeats would hide the attempts to lock
        return "SET NX"
    return command


def _error(command: str) -> ErrorReply | None:
    """Returns how to fail a command outside a transaction."""
    if command in _ROUTINE or command in _CHANGES_CONNECTION:
        return None
    if command in _NEEDS_MEMORY:
        return _OUT_OF_MEMORY
    return _BUSY
