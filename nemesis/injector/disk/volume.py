"""A small file system for a server's data, which a fault can fill without filling the host's disk.

A tmpfs is mounted on the data folder before the server's files are put there. To fill it, we shrink it to the size that
is in use, and to free it we restore its size. No bytes are written.

The rules:

1.  A fault is verified by checking that the file system reports no free space.
2.  The injector unmounts it at exit, or else the watchdog does. Files that are still open live on until they are
   closed.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from typing import IO

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.linux import run

SIZE_BYTES = 1 << 30
"""The size of a volume that is not full. Only what is written takes memory."""


class DataVolume:
    """A tmpfs at `path` that can be made full."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._is_filled = False
        self._ballast: IO[bytes] | None = None

    def mount(self) -> None:
        """Creates the folder, and mounts a tmpfs there that belongs to the parent folder's owner. Raises Refused."""
        os.makedirs(self.path, exist_ok=True)
        parent = os.stat(os.path.dirname(self.path))
        options = "size=%d,mode=755,uid=%d,gid=%d" % (SIZE_BYTES, parent.st_uid, parent.st_gid)
        run("mount", "-t", "tmpfs", "-o", options, "onethrone", self.path)
        if not os.path.ismount(self.path):
            raise Refused("%s is still not a mount point after mounting" % self.path)
        # A tmpfs has at least one page, so an empty one could never be full. This file has no name, and uses that page.
        self._ballast = tempfile.TemporaryFile(dir=self.path, buffering=0)  # noqa: SIM115
        self._ballast.write(b"x")

    def free_bytes(self) -> int:
        """Returns the number of bytes that can still be written to the volume."""
        stats = os.statvfs(self.path)
        return stats.f_bavail * stats.f_frsize

    def fill(self) -> int:
        """Shrinks the volume so that no space is free, and returns the free bytes (0).

        Raises Refused on failure, which also happens if the server writes at that instant.
        """
        stats = os.statvfs(self.path)
        self._resize((stats.f_blocks - stats.f_bfree) * stats.f_frsize)
        free = self.free_bytes()
        if free:
            raise Refused("%d bytes are still free in %s" % (free, self.path))
        self._is_filled = True
        return free

    def empty(self) -> int:
        """Restores the volume's normal size, and returns the free bytes. No file is deleted. Raises Refused."""
        self._resize(SIZE_BYTES)
        free = self.free_bytes()
        if not free:
            raise Refused("%s is still full" % self.path)
        self._is_filled = False
        return free

    @contextlib.contextmanager
    def with_room(self) -> Iterator[None]:
        """Gives a filled volume its normal size during the `with` block. The server must be down. Raises Refused."""
        if self._is_filled:
            self._resize(SIZE_BYTES)
        try:
            yield
        finally:
            if self._is_filled:  # not if the fault has ended meanwhile
                self.fill()

    def _resize(self, size: int) -> None:
        """Remounts the tmpfs with this size in bytes. The minimum is 1, because 0 would mean unlimited."""
        run("mount", "-o", "remount,size=%d" % max(size, 1), self.path)


def unmount(path: str) -> bool:
    """Lazily unmounts whatever is mounted at `path`. Returns False if something is still mounted there."""
    while os.path.ismount(path):
        try:
            run("umount", "-l", path)
        except Refused:
            return False
    return True
