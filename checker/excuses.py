"""Excuses: the times in which a server was late through no fault of its own, and what they are worth against a bound.

The model.  A host is starved from its `starved` to its `recovered`.  Nobody knows how much of that time its server
lost, so the two halves of a verdict measure it differently:

    starved   late ..... late      a second in time      recovered
       |<---- acquits ----->|                                |
       |<------------------ cannot accuse ------------------>|

The rules:

1.  An excuse stops the clock.  Afterwards the clock goes on from where it was (`waits`).
2.  A *stall* is a delay that is long enough to trip the system's failure detector.  It restarts the clock.
3.  Excuses acquit only while they add up to at most one bound (`checker.time_account.Stretch`).

Example: the bound is 3 s.  Two excuses take 2 s out of 10 s, so the bound ran out at 4 s.  A stall divides the time.

    >>> waits(0, 10, [Excuse(1, 2, False), Excuse(6, 7, False)], 3)
    [Wait(since=0, until=10, waited_ns=8, overdue_at=4)]
    >>> [(wait.waited_ns, wait.overdue_at) for wait in waits(0, 7, [Excuse(3, 4, True)], 3)]
    [(3, None), (3, None)]
"""

from __future__ import annotations

import operator
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.plural import plural
from onethrone.checker.results import seconds
from onethrone.checker.servers import FOR_EVER

RECOVERY_NS = 1_000_000_000
"""A host reports `recovered` once it has been in time for this long."""

PERIODS_MAX = 20_000
"""Maximum number of periods that are kept of a host.  Further ones extend the last, which then accuses nobody."""


class Excuse(NamedTuple):
    """A time that is not held against a server, in nanoseconds of the run."""

    since: int
    until: int
    restarts: bool
    """The clock starts again afterwards."""
    only_ns: int = 0
    """If positive, only this much of the time is excused, and nobody knows which part."""


class Wait(NamedTuple):
    """A time in which the clock never started again, in nanoseconds of the run."""

    since: int
    until: int
    waited_ns: int
    """Its length without the excuses."""
    overdue_at: int | None
    """When the bound ran out; None if it did not."""

    def numbers(self, bound_ns: int) -> dict[str, float]:
        """The figures of its violation, in seconds."""
        lengths = {"duration_s": self.until - self.since, "waited_s": self.waited_ns, "bound_s": bound_ns}
        return {name: seconds(ns) for name, ns in lengths.items()}

    def terms(self, bound_ns: int) -> str:
        """The bound and the excused time, for a message."""
        excused_ns = self.until - self.since - self.waited_ns
        return f"bound {seconds(bound_ns)} s" + (f"; {seconds(excused_ns)} s excused" if excused_ns else "")


def waits(since: int, until: int, excuses: Iterable[Excuse], bound_ns: int) -> list[Wait]:
    """Divides a time at the excuses that restart the clock, and subtracts the others.  Excuses may overlap."""
    parts: list[Wait] = []
    stops: list[Excuse] = []
    within = sorted(excuse for excuse in excuses if excuse.since < until and excuse.until > since)
    for excuse in [*within, Excuse(until, until, True)]:
        if excuse.restarts:
            parts.append(_wait(since, excuse.since, stops, bound_ns))
            since = max(since, excuse.until)
            stops = [stop for stop in stops if stop.until > since]
        else:
            stops.append(excuse)
    return [wait for wait in parts if wait.waited_ns > 0]


def _wait(since: int, until: int, stops: list[Excuse], bound_ns: int) -> Wait:
    """`stops`: the excuses that stop the clock, sorted; none begins after `until`."""
    waited = -sum(max(0, min(stop.only_ns, min(stop.until, until) - max(stop.since, since))) for stop in stops)
    now = since
    overdue_at: int | None = None
    for stop in [*(stop for stop in stops if not stop.only_ns), Excuse(until, until, False)]:
        if stop.since > now:
            if overdue_at is None and waited + stop.since - now > bound_ns:
                overdue_at = now + bound_ns - waited
            waited += stop.since - now
        now = max(now, stop.until)
    return Wait(since, until, waited, overdue_at)


class Period:
    """The time from a host's `starved` to its `recovered`, in nanoseconds of the run."""

    def __init__(self, starved: Op) -> None:
        self.since = starved.time
        self.earliest = starved.earliest
        self.until = FOR_EVER
        self.latest = FOR_EVER
        self.delay_ns: int | None = starved.value.late_ns
        """The longest delay that was reported."""
        self.stood_still = bool(starved.value.stood_still)

    def note_delay(self, delay_ns: int | None) -> None:
        if delay_ns is not None:
            self.delay_ns = max(self.delay_ns or 0, delay_ns)

    def is_stall(self, detection_ns: int) -> bool:
        return (self.until - self.since if self.delay_ns is None else self.delay_ns) >= detection_ns

    def excuse(self, detection_ns: int) -> Excuse:
        """What the host may have lost.  One that only stood still lost its delay, and no more."""
        delay_ns = self.delay_ns or 0
        only_ns = delay_ns if self.stood_still and delay_ns < self.until - self.since else 0
        return Excuse(self.earliest, self.latest, self.is_stall(detection_ns), only_ns)

    @property
    def late_until(self) -> int:
        """The end of the part that the host is known to have lost."""
        if self.delay_ns is None:
            return self.until
        delayed = min(self.since + self.delay_ns, self.until)
        return delayed if self.stood_still else max(delayed, self.until - RECOVERY_NS)


class Starvation:
    """The periods in which each host was starved.  `bits`: the bit of each host in `now`."""

    def __init__(self, bits: Mapping[str, int], detection_ns: int) -> None:
        self.now = 0
        """The hosts that are starved now, a bit each."""
        self.stalled = 0
        """Those of them whose period began with a delay that is a stall by itself."""
        self.periods: dict[str, list[Period]] = {}
        """By host, in order; only of hosts that were starved."""
        self._bits = bits
        self._detection_ns = detection_ns
        self._last_index: dict[str, int] = {}
        """The greatest index of each host's `starved` so far.  These have no `host_time` that keeps them in order."""

    def begin(self, host: str, starved: Op) -> None:
        periods = self.periods.setdefault(host, [])
        self._last_index[host] = max(starved.index, self._last_index.get(host, 0))
        if self.now & self._bits[host] or len(periods) >= PERIODS_MAX:
            last = periods[-1]
            last.earliest, last.until, last.latest = min(last.earliest, starved.earliest), FOR_EVER, FOR_EVER
            last.stood_still = last.stood_still and bool(starved.value.stood_still)
            last.note_delay(starved.value.late_ns)
        else:
            periods.append(Period(starved))
            if starved.value.late_ns is not None and starved.value.late_ns >= self._detection_ns:
                self.stalled |= self._bits[host]
        self.now |= self._bits[host]

    def end(self, host: str, recovered: Op) -> None:
        if self.now & self._bits[host] and recovered.index > self._last_index[host]:
            self.now &= ~self._bits[host]
            self.stalled &= self.now
            last = self.periods[host][-1]
            last.until, last.latest = max(last.since, recovered.time), max(last.earliest, recovered.latest)
            last.note_delay(recovered.value.longest_ns)

    def excuses(self, hosts: Iterable[str], since: int, until: int, error_ns: int) -> list[Excuse]:
        """The times in which one of these hosts may have been starved: at least all that touch the given time.

        `error_ns`: the greatest `time_error` of the history so far.
        """
        periods = self._near(hosts, since - 2 * error_ns, until + 2 * error_ns)
        return [period.excuse(self._detection_ns) for period in periods]

    def lost(self, hosts: Iterable[str], since: int, until: int) -> list[Excuse]:
        """The times that one of these hosts is known to have lost: at least all that touch the given time."""
        return [Excuse(p.since, p.late_until, False) for p in self._near(hosts, since, until)]

    def stalls(self, hosts: Iterable[str], since: int, until: int) -> list[Excuse]:
        """The stalls of these hosts, by the `time` of their ops: at least all that touch the given time."""
        periods = self._near(hosts, since, until)
        return [Excuse(p.since, p.until, True) for p in periods if p.is_stall(self._detection_ns)]

    def _near(self, hosts: Iterable[str], since: int, until: int) -> list[Period]:
        near: list[Period] = []
        for host in hosts:
            periods = self.periods.get(host, [])
            first = max(0, bisect_left(periods, since, key=operator.attrgetter("since")) - 1)
            near += periods[first : bisect_left(periods, until + 1, key=operator.attrgetter("since"))]
        return near

    def notes(self, now: int) -> list[str]:
        """One sentence for each host that was starved; `now` is the end of the history, in ns."""
        notes = []
        for host, periods in sorted(self.periods.items()):
            total_ns = sum(max(0, min(period.until, now) - period.since) for period in periods)
            longest_ns = max(period.delay_ns or 0 for period in periods)
            late = f"; late by up to {seconds(longest_ns)} s" if longest_ns else ""
            often = "once" if len(periods) == 1 else plural(len(periods), "time")
            notes.append(
                f"{host} was starved of the processor for {seconds(total_ns)} s ({often}{late}); that time is not held "
                "against its server"
            )
        return notes
