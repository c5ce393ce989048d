"""Files and folders that change, as the kernel reports them (inotify)."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from typing import Any

MODIFIED, WRITTEN, MOVED_HERE = 0x2, 0x8, 0x80
"""The file grew or was overwritten; whoever wrote it has closed it; it took its name from another one."""
CLOSED = 0x8 | 0x10
"""A writer or a reader has closed the file."""
ONCE = 0x80000000
"""The watch ends with its first event."""

_EVENT = struct.Struct("iIII")


class Inotify:
    """Some watches, and what they saw."""

    def __init__(self) -> None:
        self._libc = _libc()
        init = getattr(self._libc, "inotify_init1", None)
        self.fd: int = init(os.O_NONBLOCK | os.O_CLOEXEC) if init is not None else -1
        """Readable when something has changed; -1 without inotify."""

    def watch(self, path: str, mask: int) -> int:
        """The number of the watch; -1 if there can be none.  A folder's is about the files in it."""
        return int(self._libc.inotify_add_watch(self.fd, os.fsencode(path), mask)) if self.fd >= 0 else -1

    def forget(self, watch: int) -> None:
        self._libc.inotify_rm_watch(self.fd, watch)

    def changed(self) -> Iterator[tuple[int, str]]:
        """The watches that saw something, each with the name of the file in its folder; "" if the watch is over."""
        try:
            data = os.read(self.fd, 1 << 16)
        except BlockingIOError:
            return
        at = 0
        while at < len(data):
            watch, _, _, length = _EVENT.unpack_from(data, at)
            at += _EVENT.size + length
            yield watch, os.fsdecode(data[at - length : at].rstrip(b"\0"))


def _libc() -> Any:
    """The C library; None for a Python that was built without ctypes."""
    try:
        import ctypes
    except ImportError:
        return None
    return ctypes.CDLL(None)
