"""Provides each input file of an import in a form that can be read repeatedly, oldest line first.

A pipe can be read only once, and a file with its newest line first has to be reversed. Both are copied to a `Spool`.
"""

from __future__ import annotations

import io
import os
from collections import deque
from collections.abc import Container, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import IO, Any

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_timestamps import DAY_NS
from onethrone.plugins.incidents.importer.log_stream import ReadStats, RecordStream, entries
from onethrone.plugins.incidents.importer.log_text import ExpansionBudget, Line, NotALog, add_note, lines_of
from onethrone.systems import Record, Timestamp

SAMPLE_LINES = 2000
"""Number of lines at the start of a file from which we learn its direction."""
TAIL_LINES = 100
"""Number of lines at the end of a file in which we look for its last time."""
BLOCK_CHARS = 1 << 20
"""Number of characters that are reversed in memory at once."""


class Spool:
    """A temporary file without a name, so that it is deleted even if the process is killed."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file

    def append(self, chunks: Iterable[bytes]) -> range:
        """Writes the chunks, and returns their byte range in the spool."""
        start = self._file.tell()
        self._file.writelines(chunks)
        self._file.flush()
        return range(start, self._file.tell())

    def open(self, span: range) -> IO[bytes]:
        """Opens the byte range that an earlier `append` returned, as a file."""
        return io.BufferedReader(_Slice(os.dup(self._file.fileno()), span))


class _Slice(io.RawIOBase):
    """A fixed byte range of an open file, so that a log which is still growing is the same on every read."""

    def __init__(self, descriptor: int, span: range) -> None:
        self._descriptor, self._span, self._position = descriptor, span, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + (0, self._position, len(self._span))[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        size = max(0, min(len(buffer), len(self._span) - self._position))
        data = os.pread(self._descriptor, size, self._span.start + self._position)
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def close(self) -> None:
        if not self.closed:
            os.close(self._descriptor)
        super().close()


class SourceFile:
    """One input file: the byte range `span` of the file at `path`, or of the spool if `is_spooled`.

    Attributes:
        path: The path as the user gave it, or "standard input".
        label: What a quote calls the file: its base name, or its path if another file has that base name.
        name: The server's name from `NAME=FILE`, or "".
        notes: What is unusual about the file, as phrases.
        stats: What the last call of `records` has read so far.
        first: The time of its oldest entry, if it has one.
        last: The time of its newest entry, once it is surveyed.
        anchor: The index and the text of the first entry that has a time. Copies are recognized by it.
        length: The number of its entries, once it is surveyed.
        repeated: The number of entries at its start that an earlier file has too. `records` leaves them out.
    """

    def __init__(
        self, path: str, name: str, spool: Spool, span: range, allowance: ExpansionBudget, *, is_spooled: bool
    ) -> None:
        self.path, self.name = path, name
        self.label = path
        self.notes: list[str] = []
        self.stats = ReadStats()
        self.first: Timestamp | None = None
        self.last: Timestamp | None = None
        self.anchor: tuple[int, str] | None = None
        self.length = self.repeated = 0
        self._spool, self._span, self._is_spooled = spool, span, is_spooled
        self._take = partial(allowance.take, self)
        self._reversed_blocks: list[range] = []

    def records(self) -> Iterator[Record]:
        """Yields the file's records, oldest first. Raises UsageError if the file can no longer be read."""
        self.stats = ReadStats()
        if self.repeated:
            self.stats.skipped["also in an earlier file"] = self.repeated
        try:
            yield from RecordStream(self.stats).records(islice(self.entries(), self.repeated, None))
        except (OSError, NotALog) as error:
            raise UsageError(f"the file can no longer be read: {reason_of(error)}", where=self.path) from None

    def entries(self) -> Iterator[Line]:
        """Yields the file's unparsed entries, oldest first. Raises OSError and NotALog."""
        for span in reversed(self._reversed_blocks):
            with self._spool.open(span) as block:
                yield from msgspec.json.decode(block.read(), type=list[Line])
        if not self._reversed_blocks:
            with self._open() as file:
                yield from entries(lines_of(file, self.notes, self._take))

    def _open(self) -> IO[bytes]:
        """Opens the file's bytes, from the spool or from its path."""
        if self._is_spooled:
            return self._spool.open(self._span)
        return io.BufferedReader(_Slice(os.open(self.path, os.O_RDONLY | os.O_NONBLOCK), self._span))

    def inspect(self) -> None:
        """Reads the start of the file to set `first` and `anchor`. Raises OSError and NotALog.

        If the newest line comes first, a reversed copy of the file is written to the spool.
        """
        if _is_newest_first(RecordStream(self.stats).records(islice(self.entries(), SAMPLE_LINES))):
            add_note(self.notes, "the lines are in reverse order (newest first)")
            blocks = (msgspec.json.encode(block[::-1]) for block in _blocks(_with_traces_reversed(self.entries())))
            self._reversed_blocks = [self._spool.append([block]) for block in blocks]
        for index, (_, text, _) in enumerate(islice(self.entries(), SAMPLE_LINES)):
            if time := parse_record(text).time:
                self.first, self.anchor = time, (index, text)
                return

    def survey(self, anchors: Container[str]) -> dict[str, int]:
        """Reads the whole file to set `length` and `last`. Raises OSError and NotALog.

        Returns the index of the first occurrence of each line of `anchors` that the file contains.
        """
        indexes: dict[str, int] = {}
        tail: deque[str] = deque(maxlen=TAIL_LINES)
        index, has_text = -1, False
        for index, (_, text, _) in enumerate(self.entries()):
            if text in anchors:
                indexes.setdefault(text, index)
            if text and not text[0].isspace():
                tail.append(text)
            has_text = has_text or bool(text.strip())
        if not has_text:
            raise NotALog("empty")
        self.length = index + 1
        self.last = next((time for text in reversed(tail) if (time := parse_record(text).time)), self.first)
        return indexes


def reason_of(error: OSError | NotALog) -> str:
    """Returns a phrase that says why a file cannot be read."""
    return (error.strerror or str(error)).lower() if isinstance(error, OSError) else str(error)


def _is_newest_first(records: Iterable[Record]) -> bool:
    """Returns True if time runs backward between most consecutive records of each writer.

    A few backward steps are normal, because of threads and clock adjustments. A single one never proves the order.
    """
    last_ns: dict[str, int] = {}
    forward = backward = 0
    for record in records:
        if record.time is not None:
            step_ns = record.time.ns - last_ns.get(record.source, record.time.ns)
            last_ns[record.source] = record.time.ns
            is_new_year = not record.time.has_year and abs(step_ns) > 300 * DAY_NS
            if is_new_year:
                continue
            if step_ns > 0:
                forward += 1
            elif step_ns < 0:
                backward += 1
    return backward > max(1, 3 * forward)


def _with_traces_reversed(lines: Iterable[Line]) -> Iterator[Line]:
    """Yields the lines so that each stack trace will be in order once the whole file is reversed.

    `tac` reverses stack traces too, but a log viewer reverses only the order of entries.
    """
    entry: list[Line] = []
    size = 0
    for line in lines:
        record = parse_record(line[1])
        if record.time or record.envelope or size > BLOCK_CHARS:
            yield from _in_order_for_reversal(entry)
            entry, size = [], 0
        entry.append(line)
        size += len(line[1]) + 50
    yield from _in_order_for_reversal(entry)


def _in_order_for_reversal(entry: list[Line]) -> list[Line]:
    """Returns the lines of an entry reversed, unless its stack trace is already upside down."""
    is_upside_down = len(entry) > 1 and entry[1][1][:1].isspace()  # a trace begins with its exception, not a frame
    return entry if is_upside_down else entry[::-1]


def _blocks(lines: Iterable[Line]) -> Iterator[list[Line]]:
    """Groups lines into lists of about `BLOCK_CHARS` characters."""
    block: list[Line] = []
    size = 0
    for line in lines:
        block.append(line)
        size += len(line[1]) + 50
        if size > BLOCK_CHARS:
            yield block
            block, size = [], 0
    yield block
