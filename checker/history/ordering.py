"""Sorts the ops of a history by when they happened.

A history is in the order in which the controller learned of things; most promises are about the order in which they
happened.  `ordered` gives the second from the first: it sorts by `time` over a bounded window.  Three rules keep
it honest:

*   Ops of one process that came in the order of its own clock (`host_time`) stay in that order, whatever the jitter of
    the mapping did to their `time`.
*   Nothing is held back longer than `REORDER_WINDOW_NS` of history (or `REORDER_OPS_MAX` ops).  An op that comes later
    than that comes out at once, out of its order, and its index is noted in `ReorderBuffer.late`; a verdict with late ops is
    at best `unknown`.
*   An op that its `time` puts behind a later one of its own host's clock is noted in the same way.

Sorted is not ordered: the order of two ops of different hosts is known only if `Op.latest` of the one is before
`Op.earliest` of the other.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable, Iterator

from onethrone.checker.history.op import Op, Process

REORDER_WINDOW_NS = 120 * 1_000_000_000
"""Longer than an SSH connection may stay lost (twice the lease of 30 s) before the run gives up its host."""

REORDER_OPS_MAX = 100_000
"""Maximum number of ops held back for sorting.  Clients' ops are not sorted; the rest are about 2,000 a minute."""


TOGETHER = 1000
"""Number of ops that were given out and are dropped together."""

LATE_MAX = 100
"""Maximum number of late ops that are kept."""


class _Reached:
    """How far the ops of one process have come by its own clock, in ns."""

    def __init__(self, host_time: int, key: int) -> None:
        self.pushed = host_time
        """The greatest `host_time` so far."""
        self.key = key
        """The key of that op."""
        self.given = -(1 << 62)
        """The greatest `host_time` that was given out."""


class ReorderBuffer:
    """Sorts a stream of ops by `time` over a bounded window: `push` each, `pop_ready` after it, `pop_all` last."""

    def __init__(self, window_ns: int = REORDER_WINDOW_NS, ops_max: int = REORDER_OPS_MAX) -> None:
        self.window_ns = window_ns
        self.ops_max = ops_max
        self.late: dict[int, Process] = {}
        """The first hundred ops that were not given out in their order, by index, and whose they are."""
        self._held: list[Op] = []
        """Sorted.  Ops come nearly in their order, so a new one belongs at the end or close to it."""
        self._keys: list[int] = []
        """The time, in ns, by which each of them is sorted."""
        self._first = 0
        """Those before it were given out: to drop them one by one would move all others each time."""
        self._ready: list[Op] = []
        self._now = -(1 << 62)
        self._given = -(1 << 62)
        self._reached: dict[Process, _Reached] = {}

    def push(self, op: Op) -> None:
        """Takes the next op of the file."""
        key, host_time, keys = op.time, op.host_time, self._keys
        if host_time is not None:
            reached = self._reached.get(op.process)
            if reached is None:
                self._reached[op.process] = _Reached(host_time, key)
            elif host_time >= reached.pushed:
                if key < reached.key:  # noqa: PLR1730 - twice as fast as max
                    key = reached.key
                reached.pushed, reached.key = host_time, key
        if key >= self._now:
            self._now = key
            keys.append(key)
            self._held.append(op)
        else:
            if key < self._now - self.window_ns:
                self._give(self._old())  # so that it does not matter how often `pop_ready` is called
            if key < self._given:
                self._note_late(op)
            place = bisect.bisect_right(keys, key, self._first)
            keys.insert(place, key)
            self._held.insert(place, op)
        if len(keys) - self._first > self.ops_max:
            self._give(self._old())

    def pop_ready(self, most: int | None = None) -> list[Op]:
        """The ops that are old enough for nothing to come before them any more.

        With `most`, it takes no more than that out of the window.  Call it until it returns none.
        """
        old = self._old()
        self._give(old if most is None else min(old, self._first + most))
        ready, self._ready = self._ready, []
        return ready

    def pop_all(self) -> list[Op]:
        self._give(len(self._keys))
        return self.pop_ready()

    def _old(self) -> int:
        """The place before which all ops are old enough."""
        old = bisect.bisect_left(self._keys, self._now - self.window_ns, self._first)
        return max(old, len(self._keys) - self.ops_max)

    def _give(self, end: int) -> None:
        """Gives out the ops before this place."""
        if end == self._first:
            return
        ops = self._held[self._first : end]
        if self._ready:
            self._ready += ops
        else:
            self._ready = ops  # a copy would fetch each op from memory once more
        self._given = max(self._given, self._keys[end - 1])
        self._first = end
        if end > TOGETHER:
            del self._held[:end], self._keys[:end]
            self._first = 0
        for op in ops:
            host_time = op.host_time
            if host_time is not None:
                reached = self._reached[op.process]
                if host_time >= reached.given:
                    reached.given = host_time
                else:
                    self._note_late(op)

    def _note_late(self, op: Op) -> None:
        if len(self.late) < LATE_MAX:
            self.late[op.index] = op.process


def ordered(ops: Iterable[Op], window_ns: int = REORDER_WINDOW_NS, ops_max: int = REORDER_OPS_MAX) -> Iterator[Op]:
    """`ops` in the order of `time`, as far as a bounded window can tell; see the rules above."""
    order = ReorderBuffer(window_ns, ops_max)
    for op in ops:
        order.push(op)
        yield from order.pop_ready()
    yield from order.pop_all()
