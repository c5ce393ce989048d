"""A queue of states to expand, which spills to disk: there may be far more of them than fit into memory."""

from __future__ import annotations

import marshal
import os
import tempfile
from collections.abc import Iterator
from typing import IO

from onethrone.harness.explore.state_space import State

IN_MEMORY = 5_000
"""Maximum number of states that a queue holds in memory at either end."""

QueuedState = tuple[int, int, State]
"""A state's fingerprint, the events that are asleep in it, and the state."""


class StateQueue:
    """First in, first out. All but its two ends is in an unnamed file, which cannot be left behind."""

    def __init__(self) -> None:
        self._first: list[QueuedState] = []
        self._last: list[QueuedState] = []
        self._file: IO[bytes] | None = None
        self._pieces: list[tuple[int, int]] = []
        """The offset and size of each unread piece of the file."""
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def append(self, entry: QueuedState) -> None:
        """Raises OSError."""
        self._count += 1
        self._last.append(entry)
        if len(self._last) >= IN_MEMORY:
            if self._file is None:
                self._file = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the queue
            self._pieces.append((self._file.tell(), self._file.write(marshal.dumps(self._last))))
            self._file.flush()
            self._last = []

    def take(self, count: int) -> list[QueuedState]:
        """Remove and return up to `count` states; at least one unless the queue is empty."""
        if not self._first and self._pieces:
            self._first = self._read(*self._pieces.pop(0))
        elif not self._first:
            self._first, self._last = self._last, []
        batch = self._first[:count]
        del self._first[:count]
        self._count -= len(batch)
        return batch

    def pieces(self) -> Iterator[list[QueuedState]]:
        """All states in order, without removing them."""
        yield self._first
        for piece in self._pieces:
            yield self._read(*piece)
        yield self._last

    def close(self) -> None:
        if self._file is not None:
            self._file.close()

    def _read(self, offset: int, size: int) -> list[QueuedState]:
        assert self._file is not None
        piece: list[QueuedState] = marshal.loads(os.pread(self._file.fileno(), size, offset))
        return piece
