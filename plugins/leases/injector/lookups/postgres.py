"""Asks PostgreSQL for its advisory locks. See "Frontend/Backend Protocol" in its manual."""

from __future__ import annotations

import asyncio
import struct

from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Lookup, Owner, Streams, TooManyKeys

MESSAGE_BYTES_MAX = 1 << 16
_MESSAGES_MAX = KEYS_MAX + 100
_PROTOCOL_3_0 = 196608
_AUTHENTICATION_OK = bytes(4)

# pg_locks splits a 64-bit key into two unsigned halves, and `objsubid` tells it from a pair of 32-bit keys. The start
# time tells a backend from a later one with the same PID. It is null for the backends of other users.
_QUERY = f"""
SELECT
    concat(
        nullif(datname, current_database()) || ':',
        'advisory ',
        CASE objsubid
            WHEN 1 THEN ((classid::bigint << 32) | objid::bigint)::text
            ELSE classid::int || ',' || objid::int
        END
    ),
    concat_ws('/', locks.pid, (extract(epoch FROM backend_start) * 1000)::bigint)
FROM pg_locks AS locks
JOIN pg_database ON pg_database.oid = locks.database
CROSS JOIN LATERAL pg_stat_get_activity(locks.pid)
WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND granted AND locks.pid IS NOT NULL
LIMIT {KEYS_MAX + 1}
"""


def encode_query(sql: str) -> bytes:
    """Returns the message for a simple query."""
    return b"Q" + _with_length(sql.encode() + b"\0")


class PostgresLookup(Lookup):
    """Lists the exclusive advisory locks that are granted, as "advisory 42". An owner is a backend.

    A lock in another database than PGDATABASE has a prefix, as in "jobs:advisory 42".
    """

    async def owners(self) -> dict[str, Owner]:
        reader, writer = self._streams or await self._log_in()
        writer.write(encode_query(_QUERY))
        rows = await _read_rows(reader)
        if len(rows) > KEYS_MAX:
            raise TooManyKeys(f"PostgreSQL has more than {KEYS_MAX} advisory locks")
        try:
            return {key: Owner(name) for key, name in map(_columns, rows)}
        except (ValueError, struct.error) as error:
            raise OSError(f"cannot read the reply of PostgreSQL: {error}") from error

    async def _log_in(self) -> Streams:
        reader, writer = self._streams = await self.connect()
        user = self.environment.get("PGUSER", "postgres")
        database = self.environment.get("PGDATABASE", user)
        parameters = f"user\0{user}\0database\0{database}\0application_name\0onethrone\0\0"
        writer.write(_with_length(struct.pack(">i", _PROTOCOL_3_0) + parameters.encode()))
        await _read_rows(reader)
        return reader, writer


async def _read_rows(reader: asyncio.StreamReader) -> list[bytes]:
    """Reads until the server is ready for a query, and returns the DataRow messages. Raises OSError for an error."""
    rows: list[bytes] = []
    for _ in range(_MESSAGES_MAX):
        message_type, size = struct.unpack(">cI", await reader.readexactly(5))
        if not 4 <= size <= MESSAGE_BYTES_MAX:
            raise OSError(f"PostgreSQL sent a message with an invalid size ({size} bytes)")
        body = await reader.readexactly(size - 4)
        if message_type == b"Z":
            return rows
        if message_type == b"D":
            rows.append(body)
        elif message_type == b"E":
            fields = {field[:1]: field[1:] for field in body.decode(errors="replace").split("\0")}
            raise OSError(f"PostgreSQL answered: {fields.get('M', 'an error')}")
        elif message_type == b"R" and body != _AUTHENTICATION_OK:
            raise OSError("PostgreSQL asks for a password, but looking up locks needs `trust` in pg_hba.conf")
    raise OSError("PostgreSQL sent too many messages")


def _columns(row: bytes) -> list[str]:
    """Parses a DataRow without nulls."""
    (count,) = struct.unpack_from(">H", row)
    offset = 2
    columns = []
    for _ in range(count):
        (size,) = struct.unpack_from(">I", row, offset)
        columns.append(row[offset + 4 : offset + 4 + size].decode(errors="backslashreplace"))
        offset += 4 + size
    return columns


def _with_length(body: bytes) -> bytes:
    return struct.pack(">i", len(body) + 4) + body
