"""Which operations of clients met a fault (docs/judging.md, "durability").  Only those test a promise.

A fault *lasts* from the `ok` of its start, if that has evidence, to the `ok` of its stop.  One without effects, such as
a request to step down, lasts only for that first instant.  One that met no packet does not count.

                          start ok               stop ok
    a fault                   |======================|
    writes        |<-- 5 s -->|<-------------------->|                  by the time of the acknowledgement
    reads                     |<-------------------->|<- detection ->|  by the time of the answer

Memory: eight bytes for each operation.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

FRESH_NS: Final = 5_000_000_000
"""A write meets a fault that begins this soon after it.  It may still be only in memory: ext4 commits every 5 s."""


class Times:
    """The times of many operations, in ns.  Append them to `recent`, nearly in order, and `pack` that now and then."""

    def __init__(self) -> None:
        self.recent: list[int] = []
        self._packed = array("q")

    def pack(self) -> None:
        """Empties `recent`."""
        self.recent.sort()
        self._packed.fromlist(self.recent)
        self.recent.clear()

    def count_near(self, spans: Iterable[tuple[int, int]], *, before_ns: int = 0, after_ns: int = 0) -> int:
        """The number of times that are in one of the spans, or that close to it.  Both ends are included."""
        self.pack()
        count = counted_to = 0
        for since, until in sorted(spans):
            first = bisect_left(self._packed, since - before_ns, counted_to)
            counted_to = bisect_right(self._packed, until + after_ns, first)
            count += counted_to - first
        return count
