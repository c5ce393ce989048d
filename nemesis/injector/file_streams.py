"""Files of the host, streamed line by line as they grow.

The model.  A stream is a file and an offset.  Whole lines after the offset are pushed with the offsets where they begin
and end, so that a reader can resume the stream anywhere: nothing is lost and nothing comes twice.  The file
itself is the buffer: while the connection is full, nothing is read.  The lines of a push had not appeared yet at its
`since`, and had at its message's stamp.

A line that is not text (it is too long, or not UTF-8) is pushed in its place as an object, so that nobody takes a part
of it for a line, and the lines after it are streamed as ever:

    {"line": "the first 500 characters", "why": "it is not UTF-8: byte 0xff at 17"}
"""

from __future__ import annotations

import os
import time
from typing import Any, Union

LINE_MAX_BYTES = 256 << 10
"""Maximum length of a line, and number of bytes that are read at once."""
SEARCHED_MAX_BYTES = 64 << 20
"""Maximum number of bytes in which one read searches for the end of a line that is too long."""
LINE_SHOWN = 500
"""Maximum number of characters that are pushed of a line that is not text."""

Line = Union[str, dict[str, str]]


class FileStream:
    """One stream."""

    def __init__(self, stream: str, path: str, offset: int) -> None:
        self.stream = stream
        self.path = path
        self.offset = offset
        self.error = ""
        """Why the file could not be read at the last read."""
        self.since = 0
        """The last time (CLOCK_MONOTONIC, in nanoseconds) at which every line there was had been pushed; 0: never."""
        self._whole_at = 0
        """The same, but without the start of another line after them."""
        self._searched = 0
        """Up to where the end of a line that is too long was searched for."""

    def read(self) -> dict[str, Any] | None:
        """The next push, or None when there is no whole new line.  Raises OSError."""
        read_at = time.monotonic_ns()
        push = self._read(read_at)
        if push is None:
            self.since = read_at
        return push

    def _read(self, read_at: int) -> dict[str, Any] | None:
        try:
            if self.offset and os.stat(self.path).st_size == self.offset:
                self._whole_at = read_at
                return None  # as at most reads, which must cost a slow host little
            with open(self.path, "rb") as file:
                size = os.fstat(file.fileno()).st_size
                if size < self.offset:
                    raise OSError("%s was truncated after %d bytes had been read" % (self.path, self.offset))
                file.seek(self.offset)
                data = file.read(LINE_MAX_BYTES)
                end = data.rfind(b"\n") + 1
                if end:
                    return self._push(lines(data[:end]), self.offset + end)
                if len(data) < LINE_MAX_BYTES:
                    return None
                after = self._end_of_line(file)
                if after is None:
                    return None
                why = "it is %d bytes long, but the limit is %d" % (after - self.offset, LINE_MAX_BYTES)
                return self._push([_unreadable(data, why)], after)
        except FileNotFoundError:
            if self.offset:
                raise
            return None

    def _push(self, new_lines: list[Line], after: int) -> dict[str, Any]:
        push = {"stream": self.stream, "offset": self.offset, "next": after, "since": self.since, "lines": new_lines}
        self.offset = after
        return push

    def _end_of_line(self, file: Any) -> int | None:
        """The offset after the line that begins at ours and is longer than was read; None where it has no end yet."""
        at = max(self._searched, self.offset + LINE_MAX_BYTES)
        until = at + SEARCHED_MAX_BYTES
        file.seek(at)
        while at < until:
            data = file.read(LINE_MAX_BYTES)
            if not data:
                break
            index: int = data.find(b"\n")
            if index >= 0:
                return at + index + 1
            at += len(data)
        self._searched = at
        return None

    def summary(self) -> dict[str, Any]:
        """How long the file is, how many whole lines it holds, how far it was read, and the `rest` beyond that: a line
        without an end, or null.  It began after the time `whole_at`.  Raises OSError."""
        size = line_count = 0
        rest: Line | None = None
        try:
            with open(self.path, "rb") as file:
                for chunk in iter(lambda: file.read(LINE_MAX_BYTES), b""):
                    size += len(chunk)
                    line_count += chunk.count(b"\n")
                if size > self.offset:
                    file.seek(self.offset)
                    rest = _unreadable(
                        file.read(LINE_SHOWN), "it has no final newline after %d bytes" % (size - self.offset)
                    )
        except FileNotFoundError:
            if self.offset:
                raise
        return {"size": size, "lines": line_count, "offset": self.offset, "rest": rest, "whole_at": self._whole_at}


def lines(data: bytes) -> list[Line]:
    """Whole lines, without their ends."""
    try:
        return list(data.decode("utf-8").split("\n")[:-1])
    except UnicodeDecodeError:
        return [_line(line) for line in data.split(b"\n")[:-1]]


def _line(data: bytes) -> Line:
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError as error:
        return _unreadable(data, "it is not UTF-8: byte 0x%02x at %d" % (data[error.start], error.start))


def _unreadable(data: bytes, why: str) -> Line:
    return {"line": data[:LINE_SHOWN].decode("utf-8", "backslashreplace")[:LINE_SHOWN], "why": why}
