"""Sets of times, and values that change over time. Times are in ns, and a span includes its start but not its end.

>>> up, led = Intervals([(0, 10)]), Intervals([(2, 4), (3, 6)])
>>> list(up - led), (up - led).length_ns, 6 in led
([(0, 2), (6, 10)], 6, False)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from operator import itemgetter
from typing import Final

FOREVER: Final = 1 << 62
"""The end of a span that never ends."""

Span = tuple[int, int]

_since, _until = itemgetter(0), itemgetter(1)


class Intervals:
    """An immutable set of times: the union of `spans`, which may be empty, overlap, and come in any order."""

    __slots__ = ("spans",)

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        merged: list[Span] = []
        for span in sorted(spans):
            if merged and span[0] <= merged[-1][1]:
                if span[1] > merged[-1][1]:
                    merged[-1] = (merged[-1][0], span[1])
            elif span[0] < span[1]:
                merged.append(span)
        self.spans = merged
        """The merged spans, sorted, with a gap between any two."""

    def __iter__(self) -> Iterator[Span]:
        return iter(self.spans)

    def __bool__(self) -> bool:
        return bool(self.spans)

    def __repr__(self) -> str:
        return f"Intervals({self.spans})"

    def __contains__(self, time: int) -> bool:
        position = bisect_right(self.spans, time, key=_since)
        return position > 0 and time < self.spans[position - 1][1]

    def __or__(self, other: Intervals) -> Intervals:
        if self.spans and other.spans:
            return Intervals(self.spans + other.spans)
        return self if self.spans else other

    def __and__(self, other: Intervals) -> Intervals:
        fewer, more = (self, other) if len(self.spans) < len(other.spans) else (other, self)
        return Intervals([part for span in fewer.spans for part in more.within(*span).spans])

    def __sub__(self, other: Intervals) -> Intervals:
        return Intervals([gap for span in self.spans for gap in other.gaps(*span)]) if other.spans else self

    @property
    def length_ns(self) -> int:
        """The total length of all spans."""
        return sum(until - since for since, until in self.spans)

    def overlapping(self, since: int, until: int) -> list[Span]:
        """Returns the spans that overlap the period from `since` to `until`, without clipping them."""
        if not self.spans:
            return []
        return self.spans[bisect_right(self.spans, since, key=_until) : bisect_left(self.spans, until, key=_since)]

    def touches(self, since: int, until: int) -> bool:
        """Returns True if any span overlaps or is adjacent to the period from `since` to `until`."""
        return bool(self.overlapping(since - 1, until + 1))

    def within(self, since: int, until: int) -> Intervals:
        """Returns these times, clipped to the period from `since` to `until`."""
        if not (spans := self.overlapping(since, until)):
            return NEVER
        spans[0] = (max(spans[0][0], since), spans[0][1])
        spans[-1] = (spans[-1][0], min(spans[-1][1], until))
        return Intervals(spans)

    def gaps(self, since: int, until: int) -> list[Span]:
        """Returns the parts of the period from `since` to `until` that this set does not cover, in order."""
        gaps = []
        for start, end in self.overlapping(since, until):
            if since < start:
                gaps.append((since, start))
            since = end
        return [*gaps, (since, until)] if since < until else gaps

    def after(self, length_ns: int) -> int:
        """Returns the instant at which the covered time starts to exceed `length_ns`, or `FOREVER` if it never does."""
        for since, until in self.spans:
            if until - since > length_ns:
                return since + length_ns
            length_ns -= until - since
        return FOREVER

    def after_gaps(self, since: int, length_ns: int) -> int:
        """Returns the instant at which the time from `since` that this set does not cover starts to exceed `length_ns`.

        >>> Intervals([(2, 4), (9, 20)]).after_gaps(1, 3)
        6
        """
        for position in range(bisect_right(self.spans, since, key=_until), len(self.spans)):
            start, end = self.spans[position]
            if start - since > length_ns:
                break
            since, length_ns = end, length_ns - max(0, start - since)
        return min(FOREVER, since + length_ns)

    def first_from(self, time: int) -> int:
        """Returns the first covered instant at or after `time`, or `FOREVER` if there is none."""
        position = bisect_right(self.spans, time, key=_until)
        return max(time, self.spans[position][0]) if position < len(self.spans) else FOREVER


NEVER: Final = Intervals()
ALWAYS: Final = Intervals([(-FOREVER, FOREVER)])


def union(parts: Iterable[Intervals]) -> Intervals:
    """Returns the times that any of the parts covers."""
    return Intervals([span for part in parts for span in part.spans])


class StepFunction[V]:
    """A value that changes over time. `changes` lists each time with the new value, starting at `-FOREVER`.

    >>> down = sweep({"n1": Intervals([(1, 5)]), "n2": Intervals([(3, 8)])}, len)
    >>> down.at(2), down.where(lambda count: count == 2)
    (1, Intervals([(3, 5)]))
    """

    def __init__(self, changes: Iterable[tuple[int, V]]) -> None:
        self.times: list[int] = []
        self.values: list[V] = []
        for time, value in changes:
            if not self.values or value != self.values[-1]:
                self.times.append(time)
                self.values.append(value)

    def __iter__(self) -> Iterator[tuple[int, int, V]]:
        return zip(self.times, [*self.times[1:], FOREVER], self.values, strict=True)

    def at(self, time: int) -> V:
        """Returns the value at this time."""
        return self.values[bisect_right(self.times, time) - 1]

    def within(self, since: int, until: int) -> list[tuple[int, int, V]]:
        """Splits the period from `since` to `until` at each change, and returns the (start, end, value) parts."""
        first, end = bisect_right(self.times, since), bisect_left(self.times, until)
        times, values = self.times[first:end], self.values[first - 1 : end]
        return list(zip([since, *times], [*times, until], values, strict=True)) if since < until else []

    def where(self, test: Callable[[V], object] = bool) -> Intervals:
        """Returns the times at which the value passes the test."""
        return Intervals([(since, until) for since, until, value in self if test(value)])

    def map[W](self, function: Callable[[V], W]) -> StepFunction[W]:
        """Returns a new step function whose value at each time is `function` applied to this one's value."""
        return StepFunction(zip(self.times, map(function, self.values), strict=True))

    def combine[W, K: Hashable](self, other: StepFunction[W], function: Callable[[V, W], K]) -> StepFunction[K]:
        """Returns a new step function whose value at each time is `function` applied to the values of both."""
        own = dict(zip(self.times, self.values, strict=True))
        others = dict(zip(other.times, other.values, strict=True))
        changes, value, other_value = [], self.values[0], other.values[0]
        for time in sorted(own | others):
            value, other_value = own.get(time, value), others.get(time, other_value)
            changes.append((time, function(value, other_value)))
        return StepFunction(changes)


def sweep[K: Hashable, V](times: Mapping[K, Intervals], function: Callable[[frozenset[K]], V]) -> StepFunction[V]:
    """Returns a step function whose value at each instant is `function` applied to the keys whose times cover it."""
    flips: dict[int, list[K]] = defaultdict(list, {-FOREVER: []})
    for key, intervals in times.items():
        for since, until in intervals.spans:
            flips[since].append(key)
            flips[until].append(key)
    flips.pop(FOREVER, None)
    changes, keys = [], frozenset[K]()
    for time in sorted(flips):
        keys = keys.symmetric_difference(flips[time])
        changes.append((time, function(keys)))
    return StepFunction(changes)
