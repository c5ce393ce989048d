"""What a server has written and not synced, and its loss in a power cut.

The model.  After a power cut, a file is as it was at its last sync, or newer: the kernel writes when it likes.  So to
keep more than was synced is always right, and to keep less never is.  At each sync we take a `Snapshot` of the file.
After the server is killed, `lose` puts the snapshots back.  The rules follow ext4:

1.  A file that was never synced is empty.
2.  A file of up to WINDOW_BYTES is as it was at its last sync.
3.  A larger file loses only what was appended, at its end or into space that it had allocated.  So a sync costs the
    same however large the file is.  Between frequent syncs, allocated space is followed only to the end of a page.
4.  No name is lost, and no truncation: ext4 commits them every 5 s, and with the sync of any other file.
5.  A file that is renamed over another counts as synced then (`auto_da_alloc` in ext4(5)).
6.  A file loses nothing if it was opened for synchronous writes, or was not written for WRITEBACK_S.
7.  After a way of syncing that we cannot follow, nothing is lost, and the evidence says why.
8.  A container's files are followed in its writable layer.  One that was copied there from the image loses nothing
    before its first sync.

Example: etcd allocates 64 MB for its log, writes 5,000 bytes, syncs, and writes 300 more.  The snapshot has the pages
up to the first hole.  After the cut the log still has 64 MB, and the 300 bytes are zeros.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from typing import Any, Callable, NamedTuple

from onethrone.nemesis.injector.container import Layers
from onethrone.nemesis.injector.data_files import (
    CHUNK_BYTES,
    NAMED_MAX,
    DataDirectory,
    chunks,
    files_in,
    opened,
)
from onethrone.nemesis.injector.errors import Refused

WINDOW_BYTES = 64 << 10
"""Maximum number of bytes that a sync copies."""
WRITEBACK_S = 30.0
"""Seconds after which Linux writes a file without being asked (`vm.dirty_expire_centisecs`)."""
FILES_MAX = 2000
"""Maximum number of files that are followed.  Each takes a descriptor and a snapshot."""
SEARCH_S = 1.0
"""Minimum seconds between two searches for the end of a file's hole.  On tmpfs, one through 64 MB took 5 ms."""
PRUNE_S = 1.0
"""Minimum seconds between two searches for deleted files."""


class Snapshot(NamedTuple):
    """A file of `size` bytes at a sync.  It had `window` at `start`, then zeros up to `zeros_until`, if known."""

    size: int = 0
    start: int = 0
    window: bytes = b""
    zeros_until: int = 0

    def next(self, descriptor: int, search: bool) -> Snapshot:
        """The file as it is now, up to its first hole from the last window on.  `search` finds that hole's end."""
        size = os.fstat(descriptor).st_size
        if size <= WINDOW_BYTES:
            content = os.pread(descriptor, size, 0)
            return Snapshot(len(content), 0, content)
        hole = os.lseek(descriptor, self.start if self.start < size else 0, os.SEEK_HOLE)
        start, zeros_until = max(0, hole - WINDOW_BYTES), next(chunks(descriptor, size, hole), size) if search else 0
        return Snapshot(max(size, hole), start, os.pread(descriptor, hole - start, start), zeros_until)

    def put_back(self, descriptor: int) -> int:
        """Undo what the file got since.  Returns the number of bytes that it lost."""
        size, now = os.fstat(descriptor).st_size, os.pread(descriptor, len(self.window), self.start)
        if size < self.size:
            return 0
        if self.size > WINDOW_BYTES and not now.startswith(self.window.rstrip(b"\0")):
            return 0  # it was rewritten, and half of that must not be undone
        end = self.start + len(self.window)
        if end < self.size and not self.zeros_until and os.lseek(descriptor, end, os.SEEK_HOLE) > end:
            return 0  # it has grown into a hole, in which there may be synced data
        lost = sum(old != new for old, new in zip(self.window, now))
        if lost:
            _write(descriptor, self.window, self.start)
        lost += _erase(descriptor, end, self.zeros_until)
        appended = _erase(descriptor, self.size, size)
        if appended:
            os.ftruncate(descriptor, self.size)
        return lost + appended


class _File:
    """A file that was synced.  Its descriptor keeps the kernel from giving its inode to a new file."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.snapshot = Snapshot()
        self.synchronous = False
        self.searched_at = -SEARCH_S


class UnsyncedWrites:
    """Follows the syncs of one server, through all its starts.  Paths may lead through /proc/PID/fd."""

    def __init__(self, directory: Callable[[], DataDirectory], layers: Layers | None = None) -> None:
        """`directory` is called at each use, so that it can refuse a folder that has become a link."""
        self._directory, self._layers = directory, layers
        self._files: dict[tuple[int, int], _File] = {}
        """By device and inode."""
        self._opening: set[str] = set()
        """The paths that the server has begun to open for synchronous writes.  They may not exist yet."""
        self._pruned_at = self._all_synced_at = 0.0
        self.unmodeled = ""
        """Why we do not know what is synced; empty if we do."""

    def sync(self, path: str, search: bool = False) -> None:
        """The server syncs this file.  Raises OSError and Refused."""
        file = self._file(path)
        if file is not None:
            if time.monotonic() - file.searched_at >= SEARCH_S:
                search, file.searched_at = True, time.monotonic()
            try:
                file.snapshot = file.snapshot.next(file.descriptor, search)
            except OSError:  # another thread has truncated it
                file.synchronous = True

    def sync_all(self) -> None:
        """All that is in the data directory counts as synced.  Raises OSError and Refused."""
        directory, self._all_synced_at = self._directory(), time.time()
        for _ in range(2):  # a rename that is under way may hide a file from one pass
            for name in files_in(directory.listing()):
                self.sync(os.path.join(directory.path, name), search=True)

    def settle(self) -> dict[str, Any]:
        """Like `sync_all`, but a failure only makes the server's syncs `unmodeled`."""
        try:
            self.sync_all()
        except (OSError, Refused) as error:
            self.unmodeled = self.unmodeled or str(error)
        return {}

    def write_synchronously(self, path: str) -> bool:
        """From now on the file loses nothing.  Returns whether it exists.  Raises OSError and Refused."""
        file = self._file(path)
        if file is not None:
            file.synchronous = True
        return file is not None

    def open_synchronously(self, path: str) -> None:
        """The server is about to open this path for synchronous writes.  Raises OSError and Refused."""
        self.find_opened()
        if len(self._opening) >= FILES_MAX:
            raise Refused("it could not open more than %d files" % FILES_MAX)
        self._opening.add(path)

    def find_opened(self) -> None:
        """Call this before a file gets another name.  Raises OSError and Refused."""
        self._opening = {path for path in self._opening if not self.write_synchronously(path)}

    def rename(self, source: str, target: str) -> None:
        """The server is about to rename a file or a folder.  Raises OSError and Refused."""
        self.find_opened()
        if os.path.lexists(target):
            self.sync(source)

    def lose(self) -> dict[str, Any]:
        """Cut the power, while no process of the server runs.  Returns the evidence, or else the `error`."""
        try:
            self.find_opened()
            directory = self._directory()
            files = files_in(directory.listing())
        except (OSError, Refused) as error:
            self.unmodeled = self.unmodeled or str(error)
        if self.unmodeled:
            return {"unmodeled": self.unmodeled}
        try:
            lost = {name: self._lose(os.path.join(directory.path, name), status) for name, status in files.items()}
        except (OSError, Refused) as error:
            return {"error": str(error)}
        self._opening.clear()
        for file in self._files.values():
            file.synchronous = False
        self.settle()
        names = sorted((name for name in lost if lost[name]), key=lambda name: (-lost[name], name))
        return {"lost_bytes": sum(lost.values()), "lost_files": len(names), "files": names[:NAMED_MAX]}

    def _lose(self, path: str, status: os.stat_result) -> int:
        file = self._files.get((status.st_dev, status.st_ino))
        # A file that we do not know may have been moved here after everything was synced.
        is_durable = file.synchronous if file else status.st_mtime < self._all_synced_at or self._is_of_image(path)
        if is_durable or time.time() - status.st_mtime > WRITEBACK_S:
            return 0
        if status.st_nlink > 1:  # its other name may be in a folder that is not the run's
            return 0
        with opened(path, os.O_RDWR) as descriptor:
            return (file.snapshot if file else Snapshot()).put_back(descriptor)

    def _is_of_image(self, path: str) -> bool:
        return self._layers is not None and self._layers.is_of_image(path)

    def _file(self, path: str) -> _File | None:
        """None if there is no regular file at this path."""
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            if self._layers is not None and os.stat(path).st_dev != os.stat(self._directory().path).st_dev:
                path = self._layers.below(path)
            status = os.stat(path)
            if stat.S_ISREG(status.st_mode):
                return self._files.get((status.st_dev, status.st_ino)) or self._follow(path)
        return None

    def _follow(self, path: str) -> _File:
        if time.monotonic() - self._pruned_at > PRUNE_S or len(self._files) >= FILES_MAX:
            self._prune()
        if len(self._files) >= FILES_MAX:
            raise Refused("it has more than %d files" % FILES_MAX)
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_RANDOM)  # to ext4, a hole that was read ahead is no hole
        status = os.fstat(descriptor)
        file = self._files.setdefault((status.st_dev, status.st_ino), _File(descriptor))
        if file.descriptor != descriptor:  # the path has changed meanwhile
            os.close(descriptor)
        return file

    def _prune(self) -> None:
        """Release the files that were deleted, so that their space is free again."""
        self._pruned_at = time.monotonic()
        for key in [key for key, file in self._files.items() if not os.fstat(file.descriptor).st_nlink]:
            os.close(self._files.pop(key).descriptor)


def _erase(descriptor: int, start: int, end: int) -> int:
    """Fill a part of a file with zeros, and leave its holes.  Returns how many bytes of content it had."""
    erased = 0
    for offset in chunks(descriptor, end, start):
        content = os.pread(descriptor, min(CHUNK_BYTES, end - offset), offset).rstrip(b"\0")
        _write(descriptor, bytes(len(content)), offset)
        erased += len(content)
    return erased


def _write(descriptor: int, content: bytes, offset: int) -> None:
    os.pwrite(descriptor, content, offset)
    if os.pread(descriptor, len(content), offset) != content:
        raise Refused("a file of the server's data could not be set back")
