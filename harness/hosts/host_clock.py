"""The clocks of a host mapped to ours, with error bounds that hold whatever the network, the clocks and the host do.

The model.  We know two kinds of bound on a host's monotonic clock:

*   A request that we sent at `sent` (our clock) arrived at `arrived` (the host's).  So `arrived` was not before `sent`.
*   A message stamped at `stamped` (the host's) was received at `received` (ours).  So it was not stamped later.

Between two instants of the host, our clock advances by at least the same time less DRIFT.  It may advance more: a
virtual machine that stalls, or is suspended, loses time, without notice.  So an instant of the host has its
earliest time from the requests that arrived *before* it, and its latest time from the messages that were stamped
*after* it.  A host that stalled between the two makes the bound as wide as it stalled, and never wrong.

The wall clock of a host differs from its monotonic one by a constant, until somebody sets it.  Each message carries the
difference, and a `WallClock` keeps it as *segments*: constant ones, and between them short ones in which it was set.

The rules:

1.  The true time lies within the bound.  Where nothing bounds it (it is before the first exchange, or after the stamp
    of the message that it came with), `TimeUnknown` is raised: there is no guess.
2.  Bounds that contradict each other mean that our own clock stalled, or that a clock runs wrong by more than DRIFT.
    All bounds so far are dropped then.  So they are when the host's clock leaps, ahead or back, as it may in a move to
    another machine.
3.  A time of the wall clock that fits two instants, since the clock was set back, is mapped to both and what is
    between.  (A clock that is set and set back between two messages is not seen.)
4.  Two short exchanges between which the host lost time say that it stalled, and for how long (`Stall`).  One
    that took long cannot tell where the time went, and is ignored.

Example (ms): sent 0, arrived 100; a message stamped 110 is received at 13.  The host's 108 is 8 to 11 by our clock.
"""

from __future__ import annotations

import threading
from bisect import bisect_left, bisect_right
from collections import deque
from operator import itemgetter
from typing import NamedTuple

from onethrone.harness import HarnessError

DRIFT = 500e-6
"""How far two clocks may run apart, as a fraction: the kernel steers CLOCK_MONOTONIC by at most this much."""
BOUNDS_MAX = 4096
"""Maximum number of bounds of each kind; above it every second one goes, which makes old bounds wider."""
EXCHANGES_MAX = 8
"""Exchanges that tell where the clock is *now*: those of the last four seconds, at two heartbeats a second."""
SET_NS = 1_000_000
"""A wall clock that moved by less against the monotonic one was not set; the measurement is that bad at times."""
SEGMENTS_MAX = 1000
"""Maximum number of segments of the wall clock; the oldest go first."""

# Whole numbers: our clock advances by at least _SLOW / _UNIT of a nanosecond for each nanosecond of the host's.
_UNIT = round(1 / DRIFT)
_SLOW = _UNIT - 1
_ROUNDING = 2 * _UNIT
"""Stamps are whole nanoseconds: each is wrong by up to one."""

_Bound = tuple[int, int]
"""(the host's stamp, our time at stamp 0 if our clock went _SLOW; in 1 / _UNIT of a nanosecond)."""
_stamp = itemgetter(0)


class TimeUnknown(HarnessError):
    """Nothing bounds this time of a host."""


class _Exchange(NamedTuple):
    sent: int
    arrived: int
    answered: int
    received: int

    @property
    def transit_ns(self) -> int:
        """The round trip without the host's own time."""
        return max(0, (self.received - self.sent) - (self.answered - self.arrived))

    @property
    def ahead(self) -> int:
        """How far the host was ahead of us, give or take half of the transit time."""
        return ((self.arrived - self.sent) + (self.answered - self.received)) // 2

    def agrees(self, other: _Exchange) -> bool:
        """Whether the host may have been as far ahead then as now."""
        drifted = DRIFT * abs(self.received - other.sent)
        return abs(self.ahead - other.ahead) <= (self.transit_ns + other.transit_ns) / 2 + drifted + 4


class Stall(NamedTuple):
    """Between `since` and `until`, by our clock, the host stalled for `lost_ns`, or its clock did."""

    since: int
    until: int
    lost_ns: int


STALL_MIN_NS = 100_000_000
"""A host that loses less than this is as late as one that is a little busy."""
_OLD_NS = 60_000_000_000
"""An exchange from before this tells little: the clocks have drifted since."""


class HostClock:
    """A host's monotonic clock against ours.  All times are nanoseconds.  Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self.first: int | None = None
        """The host's time at which our first request arrived; None: it did not yet."""
        # Both rise in stamps and in values: a bound that another one makes superfluous is not kept.
        self._earliest: list[_Bound] = []
        self._latest: list[_Bound] = []
        self._exchanges: deque[_Exchange] = deque(maxlen=EXCHANGES_MAX)
        self._short: _Exchange | None = None
        """The last exchange that was short enough to tell whether the host lost time since."""

    def add_request(self, sent: int, arrived: int) -> None:
        """The host received at `arrived`, by its clock, what we sent at `sent` or later."""
        with self._lock:
            self.first = arrived if self.first is None else self.first
            bound = (arrived, sent * _UNIT - arrived * _SLOW - _ROUNDING)
            if not self._earliest or (arrived >= self._earliest[-1][0] and bound[1] > self._earliest[-1][1]):
                self._earliest.append(bound)
            if len(self._earliest) > BOUNDS_MAX:
                del self._earliest[1::2]

    def add_message(self, stamped: int, received: int) -> None:
        """We received at `received` what the host stamped with `stamped`."""
        with self._lock:
            bound = (stamped, received * _UNIT - stamped * _SLOW + _ROUNDING)
            if self._earliest and bound[1] < self._earliest[-1][1] and stamped >= self._earliest[-1][0]:
                self._drop_bounds()
            if self._latest and stamped < self._latest[-1][0]:
                return
            while self._latest and self._latest[-1][1] >= bound[1]:
                self._latest.pop()
            self._latest.append(bound)
            if len(self._latest) > BOUNDS_MAX:
                del self._latest[:-1:2]

    def _drop_bounds(self) -> None:
        self._earliest.clear()
        self._latest.clear()
        self._exchanges.clear()

    def exchange(self, sent: int, arrived: int, answered: int, received: int) -> Stall | None:
        """We sent once and received by our clock; the host received and answered by its own.

        Returns when the host stalled since the exchanges before, if it did.
        """
        with self._lock:
            if any(old.received < sent and arrived < old.answered for old in self._exchanges):  # its clock went back
                self._drop_bounds()
            self.add_request(sent, arrived)
            self.add_message(answered, received)
            if not self._earliest:
                self.add_request(sent, arrived)
            new = _Exchange(sent, arrived, answered, received)
            # What says otherwise is from before the host stalled.
            agreeing = [old for old in self._exchanges if old.agrees(new)]
            self._exchanges.clear()
            self._exchanges.extend([*agreeing, new])
            return self._detect_stall(new)

    def _detect_stall(self, new: _Exchange) -> Stall | None:
        before = self._short
        if before is None:
            self._short = new
            return None
        lost = before.ahead - new.ahead
        uncertainty = (before.transit_ns + new.transit_ns) / 2 + DRIFT * (new.received - before.sent)
        if lost > max(STALL_MIN_NS, 4 * uncertainty):
            self._short = new
            return Stall(before.sent, new.received, lost)  # it may have stopped while its answer was on the way
        is_old = new.sent - before.received > _OLD_NS
        if new.transit_ns <= 2 * before.transit_ns + 1_000_000 or (is_old and abs(lost) <= uncertainty):
            self._short = new
        return None

    @property
    def known(self) -> bool:
        """Whether there was an exchange."""
        return bool(self._exchanges)

    def to_controller_time(self, host_ns: int, error_ns: int = 0) -> tuple[int, int]:
        """Our time of the host's, which may be wrong by `error_ns` itself, and its error bound.  Raises TimeUnknown."""
        with self._lock:
            if not self._earliest or not self._latest:
                raise TimeUnknown("cannot convert a host's timestamp before the host has sent anything")
            first, last = self._earliest[0][0], self._latest[-1][0]
            if host_ns + error_ns < first:
                raise TimeUnknown(
                    f"the timestamp is {(first - host_ns) / 1e9:.3f} s before the controller first contacted the host"
                )
            if host_ns - error_ns > last:
                raise TimeUnknown(f"the timestamp is {(host_ns - last) / 1e9:.3f} s later than the moment it was read")
            begin, end = max(host_ns - error_ns, first), min(host_ns + error_ns, last)
            floor = self._earliest[bisect_right(self._earliest, begin, key=_stamp) - 1][1] + begin * _SLOW
            ceiling = self._latest[bisect_left(self._latest, end, key=_stamp)][1] + end * _SLOW
            floor, ceiling = min(floor, ceiling) // _UNIT, -(-max(floor, ceiling) // _UNIT)
            middle = (floor + ceiling) // 2
            return middle, ceiling - middle

    def to_host_time(self, controller_ns: int) -> int:
        """The host's time of ours, now or soon: an estimate, from the shortest of the last exchanges."""
        with self._lock:
            if not self._exchanges:
                raise TimeUnknown("cannot estimate a host's time before the host has sent anything")
            return controller_ns + min(self._exchanges, key=lambda exchange: exchange.transit_ns).ahead

    def ahead_ns(self) -> int:
        """How far the host is ahead of us: an estimate, as `to_host_time`."""
        return self.to_host_time(0)

    def one_way_ns(self) -> int:
        """The median one-way delay of the recent exchanges: half of the transit time."""
        with self._lock:
            recent = sorted(exchange.transit_ns // 2 for exchange in self._exchanges)
            return recent[len(recent) // 2] if recent else 0


class _Segment(NamedTuple):
    """From `since` to `until`, by the monotonic clock, the wall clock was ahead of it by `low` to `high`."""

    since: int
    until: int
    low: int
    high: int


class WallClock:
    """A host's wall clock against its monotonic one.  All times are nanoseconds."""

    def __init__(self) -> None:
        self._segments: deque[_Segment] = deque(maxlen=SEGMENTS_MAX)

    def add_reading(self, host_ns: int, low: int, high: int) -> None:
        """At `host_ns` by the monotonic clock, the wall clock was ahead of it by `low` to `high`."""
        if not self._segments:
            self._segments.append(_Segment(host_ns, host_ns, low, high))
            return
        last = self._segments[-1]
        if host_ns < last.until:
            return
        both = (min(last.low, low), max(last.high, high))
        if both[1] - both[0] <= SET_NS:
            self._segments[-1] = _Segment(last.since, host_ns, *both)
        else:
            self._segments.append(_Segment(last.until, host_ns, *both))
            self._segments.append(_Segment(host_ns, host_ns, low, high))

    def at(self, host_ns: int) -> int | None:
        """What the wall clock shows at a recent time of the monotonic one; None before the first reading."""
        return host_ns + self._segments[-1].low if self._segments else None

    def to_host_time(self, wall_ns: int, error_ns: int = 0) -> tuple[int, int]:
        """The monotonic time of the wall clock's, and its error bound.  Raises TimeUnknown."""
        matches = []
        for since, until, low, high in tuple(self._segments):  # another thread may append to it
            begin, end = max(since, wall_ns - error_ns - high), min(until, wall_ns + error_ns - low)
            if begin <= end:
                matches.append((begin, end))
        if not matches:
            raise TimeUnknown("the timestamp matches no time that the host's wall clock has shown since the run began")
        begin, end = min(matches)[0], max(end for _, end in matches)
        return (begin + end) // 2, (end - begin + 1) // 2
