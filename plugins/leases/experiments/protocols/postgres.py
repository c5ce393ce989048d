"""Splits PostgreSQL's protocol into queries. See "Frontend/Backend Protocol" in its manual."""

import asyncio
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
from onethrone.plugins.leases.injector.lookups.postgres import encode_query

_CANCEL_REQUEST = 80877102
_ENCRYPTION_REQUESTS = {80877103: "SSLRequest", 80877104: "GSSENCRequest"}
_STATEMENTS_MAX = 1000
"""Maximum number of prepared statements, and of portals, that are remembered for a connection."""
_SQL_BYTES_MAX = 4096
"""How much of a query is searched for its name."""

_ROUTINE_VERBS = {"DEALLOCATE", "RESET", "SET", "SHOW"}
_OPENING_VERBS = {"BEGIN", "START", *_ROUTINE_VERBS}
"""Drivers send these in front of the statement that matters."""
_CLOSING_VERBS = {"ABORT", "COMMIT", "END", "ROLLBACK"}
"""These end a transaction even if they fail, but the substitute would leave it open."""
_VERBS_WITH_TARGET = {"CALL", "DELETE", "INSERT", "LOCK", "MERGE", "SELECT", "UPDATE", "WITH"}

_COMMENT_OR_STRING = re.compile(
    r"--[^\n]* | /\*.*?(?:\*/|\Z) | \bE'(?:[^'\\]|\\.)*'? | '[^']*'? | (\$(?:[a-z_]\w*)?\$).*?(?:\1|\Z)",
    re.VERBOSE | re.DOTALL | re.IGNORECASE,
)
_TABLE_OR_FUNCTION = re.compile(
    r"\b(?:from|into|update|lock)\s+(?:table\s+)?(?:only\s+)?(?P<table>[a-z_][\w.]*)"
    r"| \b(?P<function>[a-z_][\w.]*+)\s*\(",
    re.VERBOSE,
)
_NOT_FUNCTIONS = {
    "and", "any", "as", "case", "cast", "coalesce", "else", "exists", "from", "in", "join", "materialized", "not", "on",
    "or", "select", "then", "values", "when", "where",
}  # fmt: skip

# The server answers this with an error and ReadyForQuery, and aborts the transaction. That is also what a client gets
# if an extended query is canceled at its first message.
_CANCELED = ErrorReply(
    to_store=encode_query(
        "DO $$ BEGIN RAISE 'canceling statement due to statement timeout' USING ERRCODE = '57014'; END $$"
    )
)


class PostgresProtocol(StoreProtocol):
    """Names a query after its verb and its first function or table, as in "SELECT pg_try_advisory_lock"."""

    def requests(self, reader: asyncio.StreamReader) -> AsyncIterator[StoreRequest]:
        return split_requests(reader, _requests)


async def _requests(incoming: RequestReader) -> AsyncIterator[StoreRequest]:
    """Yields the requests of one connection. A TLS handshake looks like a huge length, so it gets no name."""
    while (code := int.from_bytes((await _read_body(incoming))[:4])) in _ENCRYPTION_REQUESTS:
        yield StoreRequest(incoming.take(), _ENCRYPTION_REQUESTS[code], is_routine=True)
    if code == _CANCEL_REQUEST:
        yield StoreRequest(incoming.take(), "cancel")
        return
    yield StoreRequest(incoming.take(), "startup", is_routine=True)

    batch = _ExtendedQueries()
    while True:
        message_type = await incoming.read(1)
        body = await _read_body(incoming)
        match message_type:
            case b"P" | b"B" | b"D" | b"E" | b"C":
                batch.add(message_type, body)
            case b"S" | b"H":  # after Sync or Flush, the client waits for replies
                yield batch.finish(incoming.take(), is_synced=message_type == b"S")
            case b"Q":
                yield _query(incoming.take(), _statement_names(body))
            case b"p":
                yield StoreRequest(incoming.take(), "password", is_routine=True)
            case b"X":  # this is not routine, because it releases the session's advisory locks
                yield StoreRequest(incoming.take(), "terminate")
            case _:
                yield StoreRequest(incoming.take())


async def _read_body(incoming: RequestReader) -> bytes:
    """Reads a length that includes itself, and returns the bytes after it."""
    return await incoming.read(int.from_bytes(await incoming.read(4)) - 4)


class _ExtendedQueries:
    """The prepared statements and portals of a connection, and the statements of the batch that is arriving."""

    def __init__(self) -> None:
        self._statements: dict[bytes, str] = {}
        self._portals: dict[bytes, str] = {}
        self._parsed: list[str] = []
        self._executed: list[str] = []

    def add(self, message_type: bytes, body: bytes) -> None:
        """Takes note of a Parse, Bind or Execute message."""
        first, _, rest = body[:_SQL_BYTES_MAX].partition(b"\0")
        second = rest.partition(b"\0")[0]
        if message_type == b"P":
            name = _statement_names(second)[0]
            _remember(self._statements, first, name)
            self._parsed.append(name)
        elif message_type == b"B":
            _remember(self._portals, first, self._statements.get(second, "EXECUTE"))
        elif message_type == b"E":
            self._executed.append(self._portals.get(first, "EXECUTE"))

    def finish(self, data: bytes, is_synced: bool) -> StoreRequest:
        """Returns the batch as one request, and starts the next."""
        parsed, self._parsed = self._parsed, []
        executed, self._executed = self._executed, []
        if executed and is_synced:
            return _query(data, executed)
        if executed:
            # The client expects no ReadyForQuery yet.
            return _query(data, executed)._replace(error=None)
        if parsed:
            return StoreRequest(data, request_name("prepare", parsed[0]), _verb(parsed[0]) in _ROUTINE_VERBS)
        return StoreRequest(data)


def _remember(names: dict[bytes, str], key: bytes, name: str) -> None:
    """Stores a name, and forgets the oldest if there are too many."""
    names.pop(key, None)
    names[key] = name
    if len(names) > _STATEMENTS_MAX:
        del names[next(iter(names))]


def _query(data: bytes, names: list[str]) -> StoreRequest:
    """Returns the request that executes the statements with these names."""
    name = next((name for name in names if _verb(name) not in _OPENING_VERBS), names[0])
    error = None if _verb(names[0]) in _CLOSING_VERBS else _CANCELED
    return StoreRequest(data, name, _verb(name) in _ROUTINE_VERBS, error)


def _verb(name: str) -> str:
    return name.partition(" ")[0]


def _statement_names(sql: bytes) -> list[str]:
    """Returns a name for each statement in a query, and at least one."""
    text = _COMMENT_OR_STRING.sub(" ", sql[:_SQL_BYTES_MAX].decode(errors="replace"))
    names = []
    for statement in text.replace('"', "").lower().split(";"):
        if first_word := re.search(r"[a-z]+", statement):
            verb = first_word[0].upper()
            target = _target(statement) if verb in _VERBS_WITH_TARGET else None
            names.append(request_name(verb, target or ""))
    return names or ["empty query"]


def _target(statement: str) -> str | None:
    """Returns the first table or function in a statement, without its schema."""
    for match in _TABLE_OR_FUNCTION.finditer(statement):
        if match["function"] not in _NOT_FUNCTIONS:
            return (match["table"] or match["function"]).rpartition(".")[2]
    return None
