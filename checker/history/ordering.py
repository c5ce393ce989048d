"""Sorts the ops of a history by when they happened (docs/judging.md, "Two orders").

A history lists ops in the order in which the controller learned of them, but most promises need the order in which they
happened.  `ordered` sorts by `time` within a bounded window, under three rules:

*   Ops of one process that arrived in the order of its own clock (`host_time`) stay in that order, whatever jitter the
    clock mapping added to their `time`.
*   No op is buffered for more than `REORDER_WINDOW_NS` of history, or `REORDER_OPS_MAX` ops.  An op that arrives later
    than that is released at once, out of order, and is recorded in `ReorderBuffer.late`.  A history with late ops is at
    best `unknown`.
*   An op is also late if its `time` sorts it behind a later op by its own host's clock.

Sorting proves no order between hosts.  One op surely precedes another only if its `Op.latest` is before the other's
`Op.earliest`.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable, Iterator

from onethrone.checker.history.op import Op, Process

REORDER_WINDOW_NS = 120 * 1_000_000_000
"""Longer than an SSH connection may stay lost (twice the lease of 30 s) before the run gives up its host."""

REORDER_OPS_MAX = 100_000
"""Maximum number of ops held back for sorting.  Clients' ops are not sorted; the rest are about 2,000 a minute."""


DROP_BATCH = 1000
"""Number of released ops that are removed from the buffer at once."""

LATE_MAX = 100
"""Maximum number of late ops that are kept."""


class _HostProgress:
    """How far the ops of one process have come by its own clock, in ns."""

    def __init__(self, host_time: int, key: int) -> None:
        self.pushed = host_time
        """The greatest `host_time` so far."""
        self.key = key
        """The key of that op."""
        self.released = -(1 << 62)
        """The greatest `host_time` that was released."""


class ReorderBuffer:
    """Sorts a stream of ops by `time`.  Call `push` for each op, `pop_ready` now and then, and `pop_all` at the end.

    Args:
        window_ns: How long an op is buffered, in nanoseconds of the run.
        ops_max: Maximum number of buffered ops.
    """

    def __init__(self, window_ns: int = REORDER_WINDOW_NS, ops_max: int = REORDER_OPS_MAX) -> None:
        self.window_ns = window_ns
        self.ops_max = ops_max
        self.late: dict[int, Process] = {}
        """The first `LATE_MAX` ops that were released out of order, as index -> process."""
        self._buffer: list[Op] = []
        """Sorted.  Ops come nearly in their order, so a new one belongs at the end or close to it."""
        self._keys: list[int] = []
        """The time, in ns, by which each of them is sorted."""
        self._first = 0
        """Ops before this position were released.  Removing them one by one would move all others each time."""
        self._ready: list[Op] = []
        self._now = -(1 << 62)
        self._released_key = -(1 << 62)
        self._progress: dict[Process, _HostProgress] = {}

    def push(self, op: Op) -> None:
        """Adds the next op of the file."""
        key, host_time, keys = op.time, op.host_time, self._keys
        if host_time is not None:
            progress = self._progress.get(op.process)
            if progress is None:
                self._progress[op.process] = _HostProgress(host_time, key)
            elif host_time >= progress.pushed:
                if key < progress.key:  # noqa: PLR1730 - twice as fast as max
                    key = progress.key
                progress.pushed, progress.key = host_time, key
        if key >= self._now:
            self._now = key
            keys.append(key)
            self._buffer.append(op)
        else:
            if key < self._now - self.window_ns:
                self._release(self._ready_end())  # so that it does not matter how often `pop_ready` is called
            if key < self._released_key:
                self._note_late(op)
            position = bisect.bisect_right(keys, key, self._first)
            keys.insert(position, key)
            self._buffer.insert(position, op)
        if len(keys) - self._first > self.ops_max:
            self._release(self._ready_end())

    def pop_ready(self, limit: int | None = None) -> list[Op]:
        """Removes and returns the ops that are older than the window, sorted.

        Args:
            limit: Maximum number of ops to take out of the window.  With a limit, call it until it returns none.
        """
        ready_end = self._ready_end()
        self._release(ready_end if limit is None else min(ready_end, self._first + limit))
        ready, self._ready = self._ready, []
        return ready

    def pop_all(self) -> list[Op]:
        """Removes and returns all remaining ops, sorted."""
        self._release(len(self._keys))
        return self.pop_ready()

    def _ready_end(self) -> int:
        """The position before which all ops can be released."""
        ready_end = bisect.bisect_left(self._keys, self._now - self.window_ns, self._first)
        return max(ready_end, len(self._keys) - self.ops_max)

    def _release(self, end: int) -> None:
        """Releases the ops before this position."""
        if end == self._first:
            return
        ops = self._buffer[self._first : end]
        if self._ready:
            self._ready += ops
        else:
            self._ready = ops  # a copy would fetch each op from memory once more
        self._released_key = max(self._released_key, self._keys[end - 1])
        self._first = end
        if end > DROP_BATCH:
            del self._buffer[:end], self._keys[:end]
            self._first = 0
        for op in ops:
            host_time = op.host_time
            if host_time is not None:
                progress = self._progress[op.process]
                if host_time >= progress.released:
                    progress.released = host_time
                else:
                    self._note_late(op)

    def _note_late(self, op: Op) -> None:
        if len(self.late) < LATE_MAX:
            self.late[op.index] = op.process


def ordered(ops: Iterable[Op], window_ns: int = REORDER_WINDOW_NS, ops_max: int = REORDER_OPS_MAX) -> Iterator[Op]:
    """Yields `ops` sorted by `time`, as far as a bounded window allows.

    Args:
        ops: In the order of the file.
        window_ns: How long an op is buffered, in nanoseconds of the run.
        ops_max: Maximum number of buffered ops.
    """
    order = ReorderBuffer(window_ns, ops_max)
    for op in ops:
        order.push(op)
        yield from order.pop_ready()
    yield from order.pop_all()
