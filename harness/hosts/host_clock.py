"""Converts a host's timestamps to the controller's clock, with error bounds that hold despite delays and stalls.

Messages give us two kinds of bounds on a host's monotonic clock:

*   A request that we sent at `sent` (our clock) arrived at `arrived` (host clock). So `arrived` is not before `sent`.
*   A message stamped at `stamped` (host clock) was received at `received` (our clock). So `stamped` is not after
    `received`.

Between two host timestamps, our clock advances by at least the same amount, minus DRIFT. It may advance more, because a
virtual machine that stalls or is suspended loses time without noticing. So the lower bound of a host timestamp comes
from requests that arrived *before* it, and the upper bound from messages that were stamped *after* it. A stall between
the two widens the interval by the length of the stall, but never makes it wrong.

A host's wall clock has a constant offset from its monotonic clock until somebody sets it. Each message carries that
offset. `HostWallClock` stores it as *segments*: constant ones, separated by short ones during which the clock was set.

The rules:

1.  The true time is within the error bound. If a timestamp has no bound (it is before the first exchange, or later than
    the message that carried it), we raise `TimeUnknown` instead of guessing.
2.  Contradictory bounds mean that our own clock stalled, or that a clock drifts by more than DRIFT. We then discard all
    bounds. The same happens when the host's clock jumps, as it may when a virtual machine is migrated.
3.  After the wall clock was set back, one reading can match two instants. The result then spans both. (We cannot see a
    clock that is changed and restored between two messages.)
4.  If the host lost time between two fast exchanges, we report a `HostStall`. Slow exchanges are ignored, because they
    cannot show where the time went.

Example (ms): a request sent at 0 arrives at 100, and a message stamped 110 is received at 13. Then the host's 108 is
between 8 and 11 on our clock.
"""

from __future__ import annotations

import threading
from bisect import bisect_left, bisect_right
from collections import deque
from operator import itemgetter
from typing import NamedTuple

from onethrone.harness import HarnessError

DRIFT = 500e-6
"""Maximum relative difference in speed between two clocks. The kernel slews CLOCK_MONOTONIC by at most this much."""
BOUNDS_MAX = 4096
"""Maximum number of lower or upper bounds. Beyond it, every second bound is dropped, so old times get less precise."""
EXCHANGES_MAX = 8
"""Number of recent exchanges used to estimate the current offset: four seconds, at two heartbeats a second."""
SET_NS = 1_000_000
"""A smaller change in the wall clock's offset is measurement noise, and does not mean that the clock was set."""
SEGMENTS_MAX = 1000
"""Maximum number of wall clock segments. The oldest are dropped first."""

# In integer arithmetic: our clock advances by at least _SLOW / _UNIT of a nanosecond for each nanosecond of the host's.
_UNIT = round(1 / DRIFT)
_SLOW = _UNIT - 1
_ROUNDING = 2 * _UNIT
"""Allowance for rounding: each of the two timestamps in a bound may be off by a nanosecond."""

_Bound = tuple[int, int]
"""A host timestamp, and our time extrapolated back to host time 0 at the slowest rate (in 1 / _UNIT nanoseconds)."""
_stamp = itemgetter(0)


class TimeUnknown(HarnessError):
    """A host's timestamp cannot be converted, because no exchange with the host bounds it."""


class _Exchange(NamedTuple):
    """One round trip, in nanoseconds: `sent` and `received` on our clock, `arrived` and `answered` on the host's."""

    sent: int
    arrived: int
    answered: int
    received: int

    @property
    def transit_ns(self) -> int:
        """The round-trip time, minus the time that the host took to answer."""
        return max(0, (self.received - self.sent) - (self.answered - self.arrived))

    @property
    def ahead(self) -> int:
        """Nanoseconds by which the host's clock was ahead of ours, give or take half of the transit time."""
        return ((self.arrived - self.sent) + (self.answered - self.received)) // 2

    def agrees(self, other: _Exchange) -> bool:
        """Returns True if both exchanges fit the same clock offset, allowing for transit times and drift."""
        drifted = DRIFT * abs(self.received - other.sent)
        return abs(self.ahead - other.ahead) <= (self.transit_ns + other.transit_ns) / 2 + drifted + 4


class HostStall(NamedTuple):
    """The host, or its clock, stood still for `lost_ns` at some time between `since` and `until` on our clock."""

    since: int
    until: int
    lost_ns: int


STALL_MIN_NS = 100_000_000
"""The shortest stall that is reported. A busy host causes shorter delays anyway."""
_OLD_NS = 60_000_000_000
"""Age at which a reference exchange may be replaced by a slower one, because the clocks have drifted since."""


class HostClock:
    """Converts between a host's monotonic clock and ours. All times are in nanoseconds. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self.first: int | None = None
        """The host's time at which our first request arrived, or None before that."""
        # Lower and upper bounds. Both lists increase in timestamp and in value, because redundant bounds are dropped.
        self._earliest: list[_Bound] = []
        self._latest: list[_Bound] = []
        self._exchanges: deque[_Exchange] = deque(maxlen=EXCHANGES_MAX)
        self._short: _Exchange | None = None
        """The reference for stall detection: the last exchange that was fast enough to give a precise offset."""

    def add_request(self, sent: int, arrived: int) -> None:
        """Records a lower bound: a request that we sent at `sent` or later arrived at the host's time `arrived`."""
        with self._lock:
            if self.first is None:
                self.first = arrived
            bound = (arrived, sent * _UNIT - arrived * _SLOW - _ROUNDING)
            if not self._earliest or (arrived >= self._earliest[-1][0] and bound[1] > self._earliest[-1][1]):
                self._earliest.append(bound)
            if len(self._earliest) > BOUNDS_MAX:
                del self._earliest[1::2]

    def add_message(self, stamped: int, received: int) -> None:
        """Records an upper bound: a message stamped at the host's time `stamped` reached us at our time `received`.

        If this contradicts the last lower bound, all earlier bounds are discarded.
        """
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
        """Discards all bounds and recent exchanges, after they turned out to be contradictory."""
        self._earliest.clear()
        self._latest.clear()
        self._exchanges.clear()

    def exchange(self, sent: int, arrived: int, answered: int, received: int) -> HostStall | None:
        """Records a round trip, and returns the stall of the host that it reveals, or None.

        `sent` and `received` are on our clock, `arrived` and `answered` on the host's. The request must have been sent
        only once.
        """
        with self._lock:
            if any(old.received < sent and arrived < old.answered for old in self._exchanges):  # its clock went back
                self._drop_bounds()
            self.add_request(sent, arrived)
            self.add_message(answered, received)
            if not self._earliest:  # `add_message` found a contradiction, and discarded all bounds
                self.add_request(sent, arrived)
            new = _Exchange(sent, arrived, answered, received)
            # Exchanges that disagree with the new one date from before a stall.
            agreeing = [old for old in self._exchanges if old.agrees(new)]
            self._exchanges.clear()
            self._exchanges.extend([*agreeing, new])
            return self._detect_stall(new)

    def _detect_stall(self, new: _Exchange) -> HostStall | None:
        """Returns a stall if the host's clock fell clearly behind since the reference exchange, and otherwise None.

        `new` becomes the reference if it shows a stall, if it is fast enough, or if the reference is old and agrees
        with it.
        """
        before = self._short
        if before is None:
            self._short = new
            return None
        lost = before.ahead - new.ahead
        uncertainty = (before.transit_ns + new.transit_ns) / 2 + DRIFT * (new.received - before.sent)
        if lost > max(STALL_MIN_NS, 4 * uncertainty):
            self._short = new
            return HostStall(before.sent, new.received, lost)  # it may have stopped while its answer was on the way
        is_old = new.sent - before.received > _OLD_NS
        if new.transit_ns <= 2 * before.transit_ns + 1_000_000 or (is_old and abs(lost) <= uncertainty):
            self._short = new
        return None

    @property
    def known(self) -> bool:
        """Whether a round trip has been recorded, so that the clock offset can be estimated."""
        return bool(self._exchanges)

    def to_controller_time(self, host_ns: int, error_ns: int = 0) -> tuple[int, int]:
        """Converts a host timestamp to our clock, and returns the time and its maximum error. Raises TimeUnknown.

        `error_ns` is the uncertainty that `host_ns` already has.
        """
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
            # Convert to nanoseconds, rounding outward.
            floor, ceiling = min(floor, ceiling) // _UNIT, -(-max(floor, ceiling) // _UNIT)
            middle = (floor + ceiling) // 2
            return middle, ceiling - middle

    def to_host_time(self, controller_ns: int) -> int:
        """Estimates the host's time at a current or imminent time of our clock, from the fastest recent exchange.

        Raises TimeUnknown before the first exchange.
        """
        with self._lock:
            if not self._exchanges:
                raise TimeUnknown("cannot estimate a host's time before the host has sent anything")
            return controller_ns + min(self._exchanges, key=lambda exchange: exchange.transit_ns).ahead

    def ahead_ns(self) -> int:
        """Estimates how far the host's clock is ahead of ours. Raises TimeUnknown before the first exchange."""
        return self.to_host_time(0)

    def one_way_ns(self) -> int:
        """Returns the median one-way delay (half of the transit time) of the recent exchanges, or 0 without any."""
        with self._lock:
            recent = sorted(exchange.transit_ns // 2 for exchange in self._exchanges)
            return recent[len(recent) // 2] if recent else 0


class _Segment(NamedTuple):
    """From `since` to `until`, by the monotonic clock, the wall clock was ahead of it by `low` to `high`."""

    since: int
    until: int
    low: int
    high: int


class HostWallClock:
    """Converts between a host's wall clock and its monotonic clock. All times are in nanoseconds."""

    def __init__(self) -> None:
        self._segments: deque[_Segment] = deque(maxlen=SEGMENTS_MAX)

    def add_reading(self, host_ns: int, low: int, high: int) -> None:
        """Records that at the monotonic time `host_ns`, the wall clock was ahead by between `low` and `high`."""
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
        """Returns the wall clock time at the recent monotonic time `host_ns`, or None before the first reading."""
        return host_ns + self._segments[-1].low if self._segments else None

    def to_host_time(self, wall_ns: int, error_ns: int = 0) -> tuple[int, int]:
        """Converts a wall clock time to the host's monotonic clock, and returns the time and its maximum error.

        `error_ns` is the uncertainty that `wall_ns` already has. Raises TimeUnknown if the clock never showed that
        time.
        """
        matches = []
        for since, until, low, high in tuple(self._segments):  # another thread may append to it
            begin, end = max(since, wall_ns - error_ns - high), min(until, wall_ns + error_ns - low)
            if begin <= end:
                matches.append((begin, end))
        if not matches:
            raise TimeUnknown("the timestamp matches no time that the host's wall clock has shown since the run began")
        begin, end = min(matches)[0], max(end for _, end in matches)
        return (begin + end) // 2, (end - begin + 1) // 2
