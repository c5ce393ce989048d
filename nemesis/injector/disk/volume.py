"""A small file system of our own for a server's data, which can be full without the host's disk being so.

The model.  A tmpfs is mounted on the data folder before the server's files come there.  It is full when its size is
made what is used of it, and has space again when its size is the old one: no byte is written for it.

The rules:

1.  A fault counts when the file system reports that nothing is free.
2.  It is unmounted when the injector ends, or by the watchdog.  What is still open there lives on until it is closed.
"""

from __future__ import annotations

import os

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.linux import run

SIZE_BYTES = 1 << 30
"""The size of one that is not full: only what is written takes memory."""


class Volume:
    """The file system that is mounted on `path`."""

    def __init__(self, path: str) -> None:
        self.path = path

    def mount(self) -> None:
        """Raises Refused."""
        os.makedirs(self.path, exist_ok=True)
        parent = os.stat(os.path.dirname(self.path))
        options = "size=%d,mode=755,uid=%d,gid=%d" % (SIZE_BYTES, parent.st_uid, parent.st_gid)
        run("mount", "-t", "tmpfs", "-o", options, "onethrone", self.path)
        if not os.path.ismount(self.path):
            raise Refused("%s is still not a mount point after mounting" % self.path)

    def free_bytes(self) -> int:
        stats = os.statvfs(self.path)
        return stats.f_bavail * stats.f_frsize

    def fill(self) -> int:
        """Leave no space; returns what is free.  Raises Refused, also when the server has just written."""
        stats = os.statvfs(self.path)
        self._resize((stats.f_blocks - stats.f_bfree) * stats.f_frsize)
        free = self.free_bytes()
        if free:
            raise Refused("%d bytes are still free in %s" % (free, self.path))
        return free

    def empty(self) -> int:
        """Restore the space; returns what is free.  Raises Refused."""
        self._resize(SIZE_BYTES)
        free = self.free_bytes()
        if not free:
            raise Refused("%s is still full" % self.path)
        return free

    def _resize(self, size: int) -> None:
        run("mount", "-o", "remount,size=%d" % max(size, 1), self.path)


def unmount(path: str) -> bool:
    """At the end, whether it is mounted or not.  Returns False if it is still mounted."""
    while os.path.ismount(path):
        try:
            run("umount", "-l", path)
        except Refused:
            return False
    return True
