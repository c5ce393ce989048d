"""Asks Redis for its keys that expire, since a lock is a key with a TTL."""

from __future__ import annotations

import asyncio
from urllib.parse import unquote, urlsplit

from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Lookup, Owner, Streams, TooManyKeys

ALL_KEYS_MAX = 1000
"""Maximum number of keys in all databases, with or without a TTL. The script blocks Redis while it visits them."""
REPLY_BYTES_MAX = 1 << 20

# A script sees all databases at one instant. It returns a line for each lock: the database, the milliseconds left, the
# owner's hash, and the key. The values of a hash and the scores of a sorted set are left out, because libraries keep
# reentrancy counters and expiry times there. A value that is too large to be a lock is skipped.
_SCRIPT = """
local all_keys_max, locks_max = tonumber(ARGV[1]), tonumber(ARGV[2])

local function holders(key)
    local kind = redis.call('TYPE', key).ok
    if kind == 'string' and redis.call('STRLEN', key) <= 65536 then return {redis.call('GET', key)} end
    if kind == 'hash' and redis.call('HLEN', key) <= 100 then return redis.call('HKEYS', key) end
    if kind == 'set' and redis.call('SCARD', key) <= 100 then return redis.call('SMEMBERS', key) end
    if kind == 'zset' and redis.call('ZCARD', key) <= 100 then return redis.call('ZRANGE', key, 0, -1) end
end

local locks, key_count = {}, 0
for database, size in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):keys=(%d+)') do
    key_count = key_count + tonumber(size)
    if key_count > all_keys_max then
        return {err = 'TOOMANYKEYS Redis has more than ' .. all_keys_max .. ' keys'}
    end
    redis.call('SELECT', database)
    for _, key in ipairs(redis.call('KEYS', '*')) do
        local left_ms = redis.call('PTTL', key)
        local names = left_ms >= 0 and holders(key)
        if names then
            table.sort(names)
            local owner = string.sub(redis.sha1hex(table.concat(names, '\\n')), 1, 12)
            table.insert(locks, string.format('%s %.0f %s ', database, left_ms, owner) .. key)
        end
    end
end
if #locks > locks_max then
    return {err = 'TOOMANYKEYS Redis has more than ' .. locks_max .. ' keys that expire'}
end
return locks
"""


def encode_command(*words: str) -> bytes:
    """Returns a command in the Redis protocol, RESP."""
    parts = [b"*%d\r\n" % len(words)]
    for word in words:
        data = word.encode()
        parts.append(b"$%d\r\n%s\r\n" % (len(data), data))
    return b"".join(parts)


# EVAL instead of EVALSHA, so that it does not matter whether a program flushes the script cache.
_QUERY = encode_command("EVAL", _SCRIPT, "0", str(ALL_KEYS_MAX), str(KEYS_MAX))


class RedisLookup(Lookup):
    """Lists the keys with a TTL. A key outside database 0 has a prefix, as in "db3:lock"."""

    async def owners(self) -> dict[str, Owner]:
        try:
            reader, writer = self._streams or await self._log_in()
            writer.write(_QUERY)
            return await _read_owners(reader)
        except ValueError as error:
            raise OSError(f"cannot read the reply of Redis: {error}") from error

    async def _log_in(self) -> Streams:
        """Connects, and sends the password in REDIS_URL if there is one."""
        reader, writer = self._streams = await self.connect()
        url = urlsplit(self.environment.get("REDIS_URL", ""))
        if url.password:
            # Redis has users only since version 6.
            if url.username and url.username != "default":
                writer.write(encode_command("AUTH", unquote(url.username), unquote(url.password)))
            else:
                writer.write(encode_command("AUTH", unquote(url.password)))
            await _read_header(reader, b"+")
        return reader, writer


async def _read_owners(reader: asyncio.StreamReader) -> dict[str, Owner]:
    """Reads the script's reply."""
    owners = {}
    count = int(await _read_header(reader, b"*"))
    for _ in range(count):
        size = int(await _read_header(reader, b"$"))
        if count > KEYS_MAX or size > REPLY_BYTES_MAX:
            raise OSError("the reply of Redis is too large")
        line = await reader.readexactly(size + 2)
        database, left_ms, name, key = line[:-2].decode(errors="backslashreplace").split(" ", 3)
        if database != "0":
            key = f"db{database}:{key}"
        owners[key] = Owner(name, int(left_ms) / 1000)
    return owners


async def _read_header(reader: asyncio.StreamReader, expected_type: bytes) -> str:
    """Reads the first line of a value, and returns what follows the byte for its type. Raises if it is an error."""
    line = await reader.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError("Redis closed the connection")
    text = line[1:-2].decode(errors="replace")
    if line.startswith(b"-TOOMANYKEYS "):
        raise TooManyKeys(text.partition(" ")[2])
    if not line.startswith(expected_type):
        raise OSError(f"Redis answered: {text[:200]}")
    return text
