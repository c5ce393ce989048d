"""Which operations of clients met a fault (docs/judging.md, "durability").  Only those test a promise.

A fault *lasts* from the `ok` of its start, if that has evidence, to the `ok` of its stop.  One without effects, such as
a request to step down, lasts only for that first instant.  One that met nothing does not count.

                          start ok               stop ok
    a fault                   |======================|
    writes        |<-- 5 s -->|<-------------------->|                  by the time of the acknowledgement
    reads                     |<-------------------->|<- detection ->|  by the time of the answer

Memory: nine bytes for each operation.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

import msgspec

FRESH_NS: Final = 5_000_000_000
"""A write meets a fault that begins this soon after it.  It may still be only in memory: ext4 commits every 5 s."""


class Times:
    """The times of many operations, in ns.  Append them to `recent`, nearly in order, and `pack` that now and then."""

    def __init__(self) -> None:
        self.recent: list[int] = []
        self._packed: list[bytes] = []

    def pack(self) -> None:
        """Empties `recent`."""
        self._packed.append(msgspec.msgpack.encode(self.recent))  # several times as fast as filling an array
        self.recent.clear()

    def count_near(self, spans: Iterable[tuple[int, int]], *, before_ns: int = 0, after_ns: int = 0) -> int:
        """The number of times that are in one of the spans, or that close to it.  Both ends are included."""
        self.recent.sort()  # not the packed ones: clients that overtake each other shift the count by one at most
        self.pack()
        merged: list[list[int]] = []
        for since, until in sorted(spans):
            if merged and since - before_ns <= merged[-1][1]:
                merged[-1][1] = max(merged[-1][1], until + after_ns)
            else:
                merged.append([since - before_ns, until + after_ns])
        count, starts, ends = 0, [span[0] for span in merged], [span[1] for span in merged]
        for times in filter(None, map(msgspec.msgpack.decode, self._packed)):
            for since, until in merged[bisect_left(ends, times[0]) : bisect_right(starts, times[-1])]:
                count += bisect_right(times, until) - bisect_left(times, since)
        return count
