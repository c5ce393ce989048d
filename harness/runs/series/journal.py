"""A journal: an append-only file of JSON lines, so that killing the writer loses no earlier entry.

The rules:

1.  Each line is appended with one `write` call.
2.  If a write fails halfway, for example on a full disk, it is undone and the error is raised.
3.  A crash may leave an incomplete last line. Readers skip that line, and the next writer removes it.
4.  A journal has only one writer, which holds the `lock`.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.plan.trust import NO_TRUST, Trust, admit_folder
from onethrone.harness.util.filesystem import files


class JournalWriter:
    """Appends entries to a journal file."""

    def __init__(self, path: Path) -> None:
        """Opens or creates the file, and removes an incomplete last line. Raises OSError."""
        self.path = path
        self._fd = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)
        self._size = os.fstat(self._fd).st_size
        self._truncate_torn_line()

    def append(self, entry: object) -> None:
        """Appends the entry as one line of JSON. On failure, raises OSError and leaves the file unchanged."""
        line = msgspec.json.encode(entry) + b"\n"
        try:
            remaining = memoryview(line)
            while remaining:
                remaining = remaining[os.write(self._fd, remaining) :]
        except OSError:
            os.ftruncate(self._fd, self._size)
            raise
        self._size += len(line)

    def close(self) -> None:
        os.close(self._fd)

    def _truncate_torn_line(self) -> None:
        """Removes everything after the last newline, which a crash during a write may have left."""
        tail = b""
        at = self._size
        while at and b"\n" not in tail:
            step = min(at, 1 << 16)
            at -= step
            tail = os.pread(self._fd, step, at) + tail
        complete_bytes = at + tail.rfind(b"\n") + 1
        if complete_bytes < self._size:
            os.ftruncate(self._fd, complete_bytes)
            self._size = complete_bytes


def lines(path: Path) -> Iterator[bytes]:
    """Yields the complete lines of a journal, skipping an incomplete last line. Raises OSError."""
    with files.open_file(path, buffering=-1) as file:
        yield from (line for line in file if line.endswith(b"\n"))


def lock(file: Path, noun: str, trust: Trust = NO_TRUST) -> int:
    """Takes an exclusive lock on `file`, which lasts until the returned descriptor is closed or this process exits.

    Every command that resumes a folder calls this, so it also rejects symlinks that lead out of the file's folder.

    Args:
        noun: What the folder holds, such as "campaign". Used in error messages.

    Raises:
        UsageError: Another process has the lock, or the folder has such symlinks and is not trusted.
        OSError: The file cannot be created.
    """
    fd = os.open(file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o644)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(fd)
        raise UsageError(
            f"{file.parent}: this {noun} is already running", remedy="Wait for it to finish, or stop it first."
        ) from None
    try:
        admit_folder(file.parent, trust)
    except UsageError:
        os.close(fd)
        raise
    return fd
