"""Writes a history, so that a crash at any moment leaves one that can be read.

1.  `append` writes an op whole, with one `write` to a file opened for appending, before it returns. Nothing is
    buffered here, so a `kill -9` of the controller loses no op that `append` returned.
2.  `append` undoes a write that fails half-way (the disk is full), so that a later op never lands on half a line;
    it raises the error, and the index is not used up.

    with Writer(path) as history:
        history.append("controller", "info", "run", {"name": "demo"}, time=0)
"""

from __future__ import annotations

import os
import threading
from pathlib import Path
from types import TracebackType
from typing import Any

from onethrone.checker.history.op import Op, OpType, encode


class Writer:
    """Writes a new history. `append` may be called from any thread; indexes follow the order of the calls.

    Args:
        path: The file to create.

    Raises:
        FileExistsError: The file exists. A history is written only once.
    """

    def __init__(self, path: str | Path) -> None:
        self.path = Path(path)
        self._lock = threading.Lock()
        self._fd = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)
        self._size = 0
        self._next = 0

    def append(
        self,
        process: int | str,
        type: OpType,
        f: str,
        value: Any = None,
        *,
        time: int,
        host_time: int | None = None,
        time_error: int | None = None,
        server: str | None = None,
        error: str | None = None,
        more: dict[str, Any] | None = None,
        via: str | None = None,
    ) -> Op:
        """Writes one op. The arguments are the fields of `Op`; all times are in nanoseconds.

        Returns:
            The op with its index. It is in the file, but only `sync` forces it to disk.

        Raises:
            OSError: The op cannot be written. The file is then unchanged.
        """
        with self._lock:
            op = Op(self._next, time, process, type, f, value, host_time, time_error, server, error, more, via)
            line = encode(op)
            try:
                unwritten = memoryview(line)
                while unwritten:
                    unwritten = unwritten[os.write(self._fd, unwritten) :]
            except OSError:
                os.ftruncate(self._fd, self._size)
                raise
            self._size += len(line)
            self._next += 1
            return op

    def sync(self) -> None:
        """Forces everything written so far to disk. Meant for the end of a phase, not for each op.

        Raises:
            OSError: The disk failed.
        """
        with self._lock:
            os.fdatasync(self._fd)

    def close(self) -> None:
        """Closes the file. Later calls do nothing."""
        with self._lock:
            if self._fd >= 0:
                os.close(self._fd)
                self._fd = -1

    def __enter__(self) -> Writer:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
