"""Asks etcd for its keys that are attached to a lease, through the JSON gateway of etcd 3.4 to 3.6."""

from __future__ import annotations

import asyncio
import base64
import json
from typing import Any

from onethrone.plugins.leases.injector.lookups.interface import KEYS_MAX, Lookup, Owner, TooManyKeys

ALL_KEYS_MAX = 1000
"""Maximum number of keys, with or without a lease."""
REPLY_BYTES_MAX = 4 << 20
_HEADERS_MAX = 100

# From the zero byte to the zero byte means all keys. The read is linearizable, because a member that lags behind or is
# isolated would otherwise name an old owner.
_RANGE = {"key": "AA==", "range_end": "AA==", "keys_only": True, "limit": ALL_KEYS_MAX}


class EtcdLookup(Lookup):
    """Lists each leased key, and each prefix of leased keys as a queue whose oldest entry holds the lock.

    The key of a queue ends with its slash, as in "/locks/". An owner is a lease and the revision that created the key.
    """

    async def owners(self) -> dict[str, Owner]:
        if self._streams is None:
            self._streams = await self.connect()
        reader, writer = self._streams
        writer.write(encode_http_request("POST", "/v3/kv/range", _RANGE))
        status, body = await read_http_reply(reader)
        if status != 200:
            raise OSError(f"etcd answered with status {status}: {body[:200].decode(errors='replace')}")
        try:
            return _owners(json.loads(body))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise OSError(f"cannot read the reply of etcd: {error!r}") from error


def _owners(reply: dict[str, Any]) -> dict[str, Owner]:
    """Returns the owners in the reply to a range request. The gateway leaves out every field that is zero or empty."""
    if reply.get("more"):
        raise TooManyKeys(f"etcd has more than {ALL_KEYS_MAX} keys")
    leased = [entry for entry in reply.get("kvs", []) if "lease" in entry]
    owners: dict[str, Owner] = {}
    for entry in sorted(leased, key=lambda entry: int(entry["create_revision"])):
        key = base64.b64decode(entry["key"]).decode(errors="backslashreplace")
        lease = f"{int(entry['lease']):x}"
        owner = Owner(f"{lease}/{entry['create_revision']}")
        prefix, slash, last_part = key.rpartition("/")
        if slash:
            owners.setdefault(prefix + slash, owner)
        # A key that is named after its lease is a place in a queue. No rival competes for that key.
        if not slash or last_part.lower().lstrip("0") != lease:
            owners.setdefault(key, owner)
    if len(owners) > KEYS_MAX:
        raise TooManyKeys(f"etcd has more than {KEYS_MAX} keys with a lease")
    return owners


def encode_http_request(method: str, path: str, document: object = None, token: str = "") -> bytes:
    """Returns an HTTP/1.1 request, with `document` as its JSON body and `token` as its bearer token if given."""
    lines = [f"{method} {path} HTTP/1.1", "Host: localhost", "Accept: application/json"]
    if token:
        lines.append(f"Authorization: Bearer {token}")
    body = ""
    if document is not None:
        body = json.dumps(document)
        lines += ["Content-Type: application/json", f"Content-Length: {len(body)}"]
    return "\r\n".join([*lines, "", body]).encode()


async def read_http_reply(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Reads one HTTP/1.1 reply, and returns its status and its body.

    Raises:
        OSError, EOFError: The reply is malformed or incomplete.
        TooManyKeys: The body is larger than `REPLY_BYTES_MAX`.
    """
    try:
        status = int((await _read_line(reader)).partition(" ")[2][:3])
        headers = await _read_headers(reader)
        if headers.get("transfer-encoding") != "chunked":
            return status, await _read_body(reader, int(headers.get("content-length", "0")), 0)
        body = bytearray()
        while size := int(await _read_line(reader), 16):
            body += await _read_body(reader, size, len(body))
            await _read_line(reader)
        await _read_headers(reader)  # etcd sends trailers
        return status, bytes(body)
    except ValueError as error:
        raise OSError(f"the reply is not HTTP: {error}") from error


async def _read_body(reader: asyncio.StreamReader, size: int, size_so_far: int) -> bytes:
    if size_so_far + size > REPLY_BYTES_MAX:
        raise TooManyKeys(f"the list of keys is larger than {REPLY_BYTES_MAX >> 20} MiB")
    return await reader.readexactly(size)


async def _read_headers(reader: asyncio.StreamReader) -> dict[str, str]:
    """Reads up to the next empty line, and returns the headers in lower case."""
    headers: dict[str, str] = {}
    for _ in range(_HEADERS_MAX):
        line = await _read_line(reader)
        if not line:
            return headers
        name, _colon, value = line.lower().partition(":")
        headers[name] = value.strip()
    raise ValueError("too many headers")


async def _read_line(reader: asyncio.StreamReader) -> str:
    line = await reader.readline()
    if not line.endswith(b"\n"):
        raise EOFError("the server closed the connection")
    return line.decode("latin-1").strip()
