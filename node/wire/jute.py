"""Jute, ZooKeeper's serialization: big-endian integers; whatever is variable in length has an int32 count before it.

int32 and int64 are signed; a boolean is one byte; a buffer is its length (-1 is null) and its bytes; a string is a
buffer of UTF-8; a vector is its count (-1 is null) and its elements.  Example: the string "ab" is 00000002 6162.
Source: org.apache.jute.BinaryInputArchive and BinaryOutputArchive.
"""

from __future__ import annotations

import struct
from typing import Callable, List, Optional, TypeVar

T = TypeVar("T")

MAX_BUFFER = 0xFFFFF + 0xFFFFF
"""Longest buffer or string in bytes: jute.maxbuffer plus zookeeper.jute.maxbuffer.extrasize, at their defaults."""

_INT32 = struct.Struct(">i")
_INT64 = struct.Struct(">q")


class WireError(Exception):
    """Malformed bytes; the message says what is wrong, and in which field."""


class JuteReader:
    """Reads one whole record.  Every method takes the name of the field, and raises `WireError` with it."""

    def __init__(self, data: bytes, record: str) -> None:
        self.data = data
        self.position = 0
        self.record = record

    @property
    def remaining(self) -> int:
        """The number of bytes that have not been read yet."""
        return len(self.data) - self.position

    def error(self, text: str) -> WireError:
        """Returns a WireError with `text`, the record's name and the current position."""
        return WireError("%s: %s (at byte %d of %d)" % (self.record, text, self.position, len(self.data)))

    def skip(self, size: int, field: str) -> int:
        """Skips `size` bytes, and returns the offset at which they start."""
        position = self.position
        end = position + size
        if end > len(self.data):
            raise self.error("%s needs %d bytes, %d are left" % (field, size, self.remaining))
        self.position = end
        return position

    def take(self, size: int, field: str) -> bytes:
        """Reads and returns the next `size` bytes."""
        at = self.skip(size, field)
        return self.data[at : at + size]

    def int32(self, field: str) -> int:
        """Reads a signed 32-bit integer."""
        data, at = self.data, self.skip(4, field)
        unsigned = data[at] << 24 | data[at + 1] << 16 | data[at + 2] << 8 | data[at + 3]
        return unsigned if data[at] < 128 else unsigned - (1 << 32)

    def int64(self, field: str) -> int:
        """Reads a signed 64-bit integer."""
        (value,) = _INT64.unpack(self.take(8, field))
        return value  # type: ignore[no-any-return]

    def boolean(self, field: str) -> bool:
        """Reads one byte as a boolean."""
        return self.take(1, field) != b"\0"

    def buffer(self, field: str) -> Optional[bytes]:
        """Reads a length-prefixed byte string. Returns None if it is null."""
        size = self.int32(field)
        if size == -1:
            return None
        if not 0 <= size <= MAX_BUFFER:
            raise self.error("%s has the unreasonable length %d" % (field, size))
        return self.take(size, field)

    def string(self, field: str) -> str:
        """Reads a length-prefixed UTF-8 string, which must not be null."""
        data = self.buffer(field)
        if data is None:
            raise self.error("%s is null" % field)
        try:
            return data.decode("utf-8")
        except UnicodeDecodeError as error:
            raise self.error("%s is not UTF-8 from its byte %d on" % (field, error.start + 1)) from None

    def vector(self, field: str, element: Callable[[JuteReader], T]) -> List[T]:
        """Reads a counted list, calling `element` for each item. Returns an empty list if it is null."""
        count = self.int32(field)
        if not -1 <= count <= self.remaining:  # each element takes at least one byte
            raise self.error("%s has the unreasonable count %d" % (field, count))
        return [element(self) for _ in range(count)]

    def rest(self) -> bytes:
        """Reads and returns all remaining bytes."""
        return self.take(self.remaining, "rest")

    def end(self) -> None:
        """Raises WireError if any bytes are left unread."""
        if self.remaining:
            raise self.error("%d bytes too many" % self.remaining)


_SMALL = tuple(_INT32.pack(value) for value in range(256))
"""The encodings of 0 to 255. Most integers are small lengths, and a lookup takes a third of the time of packing."""


def int32(value: int) -> bytes:
    """Encodes a signed 32-bit integer, big-endian."""
    return _SMALL[value] if 0 <= value < 256 else _INT32.pack(value)


def int64(value: int) -> bytes:
    """Encodes a signed 64-bit integer, big-endian."""
    return _INT64.pack(value)


def buffer(data: Optional[bytes]) -> bytes:
    """Encodes bytes with a length prefix, or None as the length -1."""
    return _INT32.pack(-1) if data is None else int32(len(data)) + data


def string(text: str) -> bytes:
    """Encodes text as UTF-8 with a length prefix."""
    return buffer(text.encode("utf-8"))
