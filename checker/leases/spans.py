"""Sets of times.  A span is (since, until) in nanoseconds of the run.

>>> times = Spans([(4, 6), (0, 2), (1, 3)])
>>> times.spans, times.covered_ns(2, 5), times.gaps(2, 9)
([(0, 3), (4, 6)], 2, [(3, 4), (6, 9)])
"""

from __future__ import annotations

import operator
from bisect import bisect_left, bisect_right
from collections.abc import Iterable

from onethrone.checker.intervals import FOREVER

Span = tuple[int, int]

_since, _until = operator.itemgetter(0), operator.itemgetter(1)


class Spans:
    """The union of `spans`, as sorted spans that do not touch each other."""

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        self.spans: list[Span] = []
        for since, until in sorted(spans):
            if self.spans and since <= self.spans[-1][1]:
                self.spans[-1] = (self.spans[-1][0], max(until, self.spans[-1][1]))
            else:
                self.spans.append((since, until))

    def touching(self, since: int, until: int) -> list[Span]:
        """Returns the spans that share an instant with this time, ends included."""
        return self.spans[bisect_left(self.spans, since, key=_until) : bisect_right(self.spans, until, key=_since)]

    def covered_ns(self, since: int, until: int) -> int:
        """Returns how much of this time the spans cover."""
        return sum(min(end, until) - max(start, since) for start, end in self.touching(since, until))

    def gaps(self, since: int, until: int) -> list[Span]:
        """Returns the parts of this time that no span covers."""
        gaps = []
        for start, end in [*self.touching(since, until), (until, until)]:
            if start > since:
                gaps.append((since, start))
            since = max(since, end)
        return gaps

    def extended(self, by_ns: int) -> Spans:
        """Returns the spans with this much more time at the end of each."""
        return Spans((since, until + by_ns) for since, until in self.spans)


class Switch:
    """Records the spans in which a condition held.  The last one lasts until `FOREVER` while it still holds."""

    def __init__(self) -> None:
        self.spans: list[Span] = []
        self.on = False

    def set(self, on: bool, time: int) -> None:
        """Records whether the condition holds from this time on."""
        if on and not self.on:
            self.spans.append((time, FOREVER))
        elif self.on and not on:
            since = self.spans[-1][0]
            self.spans[-1] = (since, max(since, time))
        self.on = on
