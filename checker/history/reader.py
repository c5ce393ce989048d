"""Reads a history as a stream (docs/history.md, "Format").

1.  A crash can leave a truncated last line. The reader skips it and records that in `History.notes`. A truncated line
    anywhere else is an error. So is a truncated first line, since nothing then shows that the file is a history.
2.  Any other line that is not an op raises a `HistoryError` with file and line. Nothing is skipped silently,
    except for what editors add: a byte-order mark, and empty lines at the end.
3.  Indexes increase. A gap means that lines were removed: the reader counts them in `History.missing` and describes
    them in `History.notes`, and the verdict is at best `inconclusive`.
4.  A history is a regular file. A gzip file is decompressed as it is read, and is refused as soon as it expands more
    than `RATIO_MAX` times, which guards against decompression bombs.
"""

from __future__ import annotations

import codecs
import errno
import gzip
import os
import stat
import zlib
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import IO, cast

from onethrone import _user_text
from onethrone._migrations import UnreadableFormat
from onethrone._migrations.chain import migrate_op
from onethrone.checker.history.op import JSON_ERRORS, TIME_MAX, Op, decode, decode_lines, describe_json_error

LINE_BYTES_MAX = 16 << 20
"""Maximum length of a line. A file without newlines is not read into memory as one line."""

FILE_NAMES = ("history.jsonl", "history.jsonl.gz")
"""The names of a history in a run's folder. A campaign compresses the histories of runs that passed."""

RATIO_MAX = 200
"""Maximum compression ratio of a history. Real ones have a ratio of 10 to 30."""
_RATIO_AFTER_BYTES = 64 << 20
"""The ratio is checked only above this many decompressed bytes."""

_CHUNK_BYTES = 1 << 15
"""Bytes read at a time."""


WHY_MAX = 400
"""Maximum length of an error's explanation, which may quote megabytes of input."""


def _one_line(why: str) -> str:
    """Shortens `why` and escapes unprintable characters."""
    if len(why) > WHY_MAX:
        why = f"{why[: WHY_MAX // 2]} ... {why[-WHY_MAX // 2 :]}"
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in why)


class HistoryError(Exception):
    """A history cannot be read.

    Args:
        path: The file.
        line: The line number, from 1; None if the problem concerns the whole file.
        why: What is wrong.
    """

    def __init__(self, path: str | Path, line: int | None, why: str) -> None:
        why = _one_line(why)
        super().__init__(f"{path}:{line}: {why}" if line is not None else f"{path}: {why}")
        self.path = Path(path)
        self.line = line
        self.why = why

    def __reduce__(self) -> tuple[type[HistoryError], tuple[Path, int | None, str]]:
        """Lets the error be pickled, so that it can leave a worker process."""
        return HistoryError, (self.path, self.line, self.why)


_KINDS = {stat.S_IFDIR: "a folder", stat.S_IFIFO: "a pipe", stat.S_IFCHR: "a device", stat.S_IFBLK: "a device"}


def open_file(path: str | Path, buffering: int = 0) -> IO[bytes]:
    """Opens a regular file for reading bytes.

    Args:
        path: The file.
        buffering: As for `open`.

    Raises:
        OSError: It cannot be opened, or is not a regular file. A pipe could block forever.
    """
    fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    file = open(fd, "rb", buffering)  # noqa: SIM115 - it is returned
    kind = stat.S_IFMT(os.fstat(file.fileno()).st_mode)
    if kind != stat.S_IFREG:
        file.close()
        raise OSError(errno.EINVAL, f"it is {_KINDS.get(kind, 'a special file')}, not a regular file", str(path))
    return file


class _GzipFile(gzip.GzipFile):
    """A gzip file that is read once. Raises OSError if it expands far more than any history does."""

    def __init__(self, compressed: IO[bytes]) -> None:
        super().__init__(fileobj=compressed)
        self._compressed = compressed

    def read(self, size: int | None = -1) -> bytes:
        """Reads decompressed bytes. Raises OSError once they exceed `RATIO_MAX` times the bytes consumed."""
        data = super().read(size)
        if self.tell() > _RATIO_AFTER_BYTES and self.tell() > RATIO_MAX * self._compressed.tell():
            raise OSError(
                errno.EFBIG,
                f"it expands to more than {RATIO_MAX} times its compressed size, far more than any real history",
            )
        return data

    def close(self) -> None:
        """Closes the underlying file too."""
        super().close()
        self._compressed.close()


def _share_read(file: IO[bytes]) -> float:
    """Returns the fraction of the file on disk, which may be compressed, that has been read so far."""
    return min(1.0, os.lseek(file.fileno(), 0, os.SEEK_CUR) / max(1, os.fstat(file.fileno()).st_size))


def _why_not_an_op(line: bytes, error: BaseException) -> str:
    """Explains the error that decoding this line has raised."""
    try:
        return f"not a valid op: {describe_json_error(error)}{_user_text.syntax_hint(_user_text.decode(line), 1)}"
    except OSError as not_text:
        return f"not a valid op: {not_text.strerror}"


class History(Iterable[Op]):
    """The history file at `path`, read as a stream: `for op in read(path)`.

    `notes`, `is_truncated` and `missing` are complete once the loop has finished. Iterating raises `HistoryError` at
    the first line that is not an op.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)
        self.notes: list[str] = []
        """The defects of the file that the reader worked around, as sentences."""
        self.is_truncated = False
        """Whether the last line was truncated, and therefore skipped."""
        self.missing = 0
        """How many indexes are missing."""
        self.on_progress: Callable[[float], None] | None = None
        """Receives the share of the file that was read so far, from 0 to 1, for each chunk."""

    def __iter__(self) -> Iterator[Op]:
        return chain.from_iterable(self.chunks())

    def chunks(self) -> Iterator[list[Op]]:
        """Yields the ops a few hundred at a time, which is the fastest way to read them.

        Raises:
            HistoryError: The file cannot be read, or a line is not an op.
        """
        self.notes, self.is_truncated, self.missing = [], False, 0
        with self.open() as file:
            line, last_index, tail = 1, -1, bytearray()
            for chunk in self._content(file):
                end = chunk.rfind(b"\n") + 1
                if not end:
                    tail += chunk
                    if len(tail) > LINE_BYTES_MAX:
                        raise HistoryError(
                            self.path,
                            line,
                            f"the line is longer than {LINE_BYTES_MAX} bytes, so this is not a history file",
                        )
                    continue
                whole, tail = b"".join((tail, memoryview(chunk)[:end])), bytearray(chunk[end:])
                ops = self._migrated(self._decode(whole, line))
                line += len(ops)
                last_index = self._check_indexes(ops, last_index, line - len(ops))
                yield ops
            if tail:
                ops = self._migrated(self._decode_last(bytes(tail), line))
                self._check_indexes(ops, last_index, line)
                yield ops

    def _content(self, file: IO[bytes]) -> Iterator[bytes]:
        """Yields the file in chunks, without a byte-order mark, and without the empty lines at its end."""
        chunk = self._read(file, _CHUNK_BYTES).removeprefix(codecs.BOM_UTF8)
        while following := self._read(file, _CHUNK_BYTES):
            if self.on_progress is not None:
                self.on_progress(_share_read(file))
            if len(following) < _CHUNK_BYTES and following.isspace():
                chunk += following
                break
            yield chunk
            chunk = following
        if self.on_progress is not None:
            self.on_progress(1.0)
        last_line_end = chunk.find(b"\n", len(chunk.rstrip()))
        yield chunk if last_line_end < 0 else chunk[: last_line_end + 1]

    def _migrated(self, ops: list[Op]) -> list[Op]:
        """Brings the ops of an earlier release up to date, in place. Raises HistoryError for a newer release's."""
        try:
            for op in ops:
                if op.process == "nemesis" or op.f == "run":
                    op.f = migrate_op(op.process, op.f, op.value)
        except UnreadableFormat as error:
            raise HistoryError(self.path, None, f"{error}. {error.remedy}") from error
        return ops

    def open(self) -> IO[bytes]:
        """Opens the history's text, decompressing it if its name ends in `.gz`.

        Raises:
            HistoryError: It cannot be opened.
        """
        try:
            file = open_file(self.path)
        except OSError as error:
            raise HistoryError(self.path, None, f"cannot be read: {error.strerror}") from None
        return cast(IO[bytes], _GzipFile(file)) if self.path.suffix.lower() == ".gz" else file

    def _read(self, file: IO[bytes], size: int) -> bytes:
        """Reads up to `size` bytes. Raises HistoryError if reading or decompressing fails."""
        try:
            return file.read(size)
        except gzip.BadGzipFile, EOFError, zlib.error:
            why = "cannot be decompressed: the file is corrupted or truncated"
            raise HistoryError(self.path, None, why) from None
        except OSError as error:  # a failing disk, a lost network file system, a decompression bomb
            raise HistoryError(self.path, None, f"cannot be read: {error.strerror}") from None

    def _decode(self, whole: bytes, first_line: int) -> list[Op]:
        """Decodes a block of complete lines that starts at line number `first_line`. Raises HistoryError."""
        try:
            return decode_lines(whole)
        except JSON_ERRORS:
            pass  # Decode line by line instead, which locates a bad line and accepts unknown fields.
        return [self._decode_line(text, first_line + n) for n, text in enumerate(whole[:-1].split(b"\n"))]

    def _decode_line(self, text: bytes, line: int) -> Op:
        """Decodes one line. Raises HistoryError with the line number if it is not an op."""
        if not text.strip():
            raise HistoryError(self.path, line, "the line is empty; each line must contain one op")
        try:
            return decode(text)
        except JSON_ERRORS as error:
            raise HistoryError(self.path, line, _why_not_an_op(text, error)) from None

    def _decode_last(self, tail: bytes, line: int) -> list[Op]:
        """Decodes a last line that has no newline, and returns its op in a list.

        If the line is truncated, this adds a note and returns an empty list. A truncated first line raises
        HistoryError.
        """
        try:
            return [decode(tail)]
        except JSON_ERRORS as error:
            if line == 1:
                raise HistoryError(self.path, line, _why_not_an_op(tail, error)) from None
            self.is_truncated = True
            self.notes.append(f"line {line} is truncated ({len(tail)} bytes) and was skipped")
            return []

    def _check_indexes(self, ops: list[Op], last_index: int, first_line: int) -> int:
        """Checks that the ops' indexes continue from `last_index`, and returns the new last index.

        Gaps are counted in `missing` and described in `notes`. Raises HistoryError if an index does not increase or is
        too large.
        """
        expected = last_index  # Fast path: the indexes are almost always consecutive.
        for op in ops:
            expected += 1
            if op.index != expected:
                break
        else:
            return expected
        for n, op in enumerate(ops):
            if op.index <= last_index:
                raise HistoryError(
                    self.path,
                    first_line + n,
                    f"index {op.index} comes after index {last_index}; indexes must increase by one per line",
                )
            if op.index > TIME_MAX:
                raise HistoryError(self.path, first_line + n, f"index {op.index} is too large; the maximum is 2^60")
            if op.index > last_index + 1:
                self.missing += op.index - last_index - 1
                if len(self.notes) < 100:
                    self.notes.append(
                        f"indexes {last_index + 1} to {op.index - 1} are missing before line {first_line + n}"
                    )
            last_index = op.index
        return last_index

    def line_of(self, index: int) -> int:
        """Returns the line number, from 1, of the op with this index. Reads the file again.

        Raises:
            KeyError: No op has this index.
        """
        for line, op in enumerate(History(self.path), 1):
            if op.index == index:
                return line
        raise KeyError(index)


def read(path: str | Path) -> History:
    """Opens a history for streaming, in the order of the file.

    Args:
        path: A history file or a run's folder.

    Raises:
        HistoryError: There is no history at `path`. Iterating raises it too, at the first line that is not an op.
    """
    return History(locate(path))


def locate(path: str | Path) -> Path:
    """Returns the history file that `path` refers to.

    Args:
        path: A history file, or a run's folder that holds one of `FILE_NAMES`.

    Raises:
        HistoryError: There is no history at `path`.
    """
    path = Path(path)
    if path.is_dir():
        folder = path
        for name in FILE_NAMES:
            if (folder / name).exists():
                return folder / name
        if (folder / "campaign.jsonl").exists():
            raise HistoryError(folder, None, "this is a campaign folder; specify one of the run folders under runs/")
        path = folder / FILE_NAMES[0]
        raise HistoryError(path, None, "there is no history in this folder; specify a run folder or a history file")
    if not path.exists():
        raise HistoryError(path, None, "no such file; specify a run folder or a history file")
    return path
