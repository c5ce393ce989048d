"""Excuses: times in which a server was late through no fault of its own, and how they stop the clock of a bound.

The model (docs/judging.md, "Excuses").  A host is starved of CPU time from its `starved` to its `recovered`.  How much
of that time its server lost is unknown, so accusing and acquitting measure it differently:

    starved   late ..... late      one second on time     recovered
       |<---- acquits ----->|                                |
       |<------------------ cannot accuse ------------------>|

The rules:

1.  An excuse stops the clock.  Afterwards the clock resumes (`waits`).
2.  A *stall* is a delay that is long enough to trip the system's failure detector.  It restarts the clock.  If it lies
    at an unknown point of a longer period, it accuses or acquits only where every such point would.
3.  Excuses acquit only while they add up to at most one bound (`checker.time_account.WaitingStretch`).

Example: the bound is 3 s.  Two excuses take 2 s out of 10 s, so the bound ran out at 4 s.  A stall divides the time.

    >>> waits(0, 10, [Excuse(1, 2, False), Excuse(6, 7, False)], 3)
    [Wait(since=0, until=10, waited_ns=8, overdue_at=4)]
    >>> [(wait.waited_ns, wait.overdue_at) for wait in waits(0, 7, [Excuse(3, 4, True)], 3)]
    [(3, None), (3, None)]
"""

from __future__ import annotations

import operator
from bisect import bisect_left
from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from onethrone.checker.history import Op
from onethrone.checker.intervals import FOREVER
from onethrone.checker.plural import plural
from onethrone.checker.results import seconds

RECOVERY_NS = 1_000_000_000
"""A host reports `recovered` once it has woken on time for this long."""

PERIODS_MAX = 20_000
"""Maximum number of starved periods kept for a host.  Later ones extend the last."""


class Excuse(NamedTuple):
    """A time that is not held against a server, in nanoseconds of the run."""

    since: int
    until: int
    restarts: bool
    """Whether the clock restarts from 0 afterwards."""
    only_ns: int = 0
    """If positive, only this much of the time is excused, at an unknown point within it."""


class Wait(NamedTuple):
    """A time in which the clock of a bound never restarted, in nanoseconds of the run."""

    since: int
    until: int
    waited_ns: int
    """Its length without the excuses."""
    overdue_at: int | None
    """When the bound ran out; None if it did not."""

    def numbers(self, bound_ns: int) -> dict[str, float]:
        """Returns the `Violation.numbers` of this wait, in seconds."""
        lengths = {"duration_s": self.until - self.since, "waited_s": self.waited_ns, "bound_s": bound_ns}
        return {name: seconds(ns) for name, ns in lengths.items()}

    def describe_bound(self, bound_ns: int) -> str:
        """Describes the bound and the excused time, for a message."""
        excused_ns = self.until - self.since - self.waited_ns
        return f"bound {seconds(bound_ns)} s" + (f"; {seconds(excused_ns)} s excused" if excused_ns else "")


def waits(since: int, until: int, excuses: Iterable[Excuse], bound_ns: int) -> list[Wait]:
    """Splits a time at the excuses that restart the clock, and subtracts the other excuses.

    Args:
        since: The start, in nanoseconds of the run.
        until: The end.
        excuses: In any order.  They may overlap.
        bound_ns: The bound that sets each `Wait.overdue_at`.

    Returns:
        The waits that have any unexcused time, in order.
    """
    within = sorted(excuse for excuse in excuses if excuse.since < until and excuse.until > since)
    parts = _split(since, until, within, bound_ns)
    if not any(excuse.restarts and excuse.only_ns for excuse in within):
        return parts
    # Wherever n stalls lie in a time, they leave one wait with at least 1 / (n + 1) of it.
    stops = [excuse._replace(restarts=False) if excuse.only_ns else excuse for excuse in within]
    for whole in _split(since, until, stops, bound_ns):
        near = [n for n, excuse in enumerate(within) if excuse.since < whole.until and excuse.until > whole.since]
        shares = 1 + sum(within[n].restarts for n in near)
        whole_wait = _wait(whole.since, whole.until, [stops[n] for n in near], shares * bound_ns)
        others = [part for part in parts if not whole.since <= part.since < whole.until]
        if whole_wait.overdue_at is not None and all(part.overdue_at is None or part in others for part in parts):
            parts = sorted([*others, whole_wait._replace(waited_ns=-(-whole.waited_ns // shares))])
    return parts


def _split(since: int, until: int, within: list[Excuse], bound_ns: int) -> list[Wait]:
    """Like `waits`, for sorted excuses.  One that restarts the clock takes all of its time."""
    parts: list[Wait] = []
    stops: list[Excuse] = []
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


class StarvedPeriod:
    """The time from a host's `starved` to its `recovered`, in nanoseconds of the run."""

    def __init__(self, starved: Op) -> None:
        self.since = starved.time
        self.earliest = starved.earliest
        self.until = FOREVER
        self.latest = FOREVER
        self.delay_ns: int | None = starved.value.late_ns
        """The longest delay that was reported."""
        self.stood_still = bool(starved.value.stood_still)

    def note_delay(self, delay_ns: int | None) -> None:
        """Records another reported delay, if there is one."""
        if delay_ns is not None:
            self.delay_ns = max(self.delay_ns or 0, delay_ns)

    def is_stall(self, detection_ns: int) -> bool:
        """Whether the delay was long enough to trip the system's failure detector."""
        return (self.until - self.since if self.delay_ns is None else self.delay_ns) >= detection_ns

    def excuse(self, detection_ns: int) -> Excuse:
        """Returns the time that the host may have lost.  A host that was only suspended lost just its delay."""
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
    """The periods in which each host was starved of CPU time.

    Args:
        bits: The bit of each host in a set of hosts.
        detection_ns: The shortest delay that is a stall.
    """

    def __init__(self, bits: Mapping[str, int], detection_ns: int) -> None:
        self.now = 0
        """The hosts that are starved now, a bit each."""
        self.stalled = 0
        """Those of them whose period began with a delay that is a stall by itself."""
        self.all_phase = 0
        """Those of them that were starved already when the run's current phase began."""
        self.periods: dict[str, list[StarvedPeriod]] = {}
        """By host, in order; only of hosts that were starved."""
        self._bits = bits
        self._detection_ns = detection_ns
        self._last_index: dict[str, int] = {}
        """The greatest index of each host's `starved` so far.  These have no `host_time` that keeps them in order."""

    def feed_starved(self, host: str, starved: Op) -> None:
        """Starts or extends a period of the host."""
        periods = self.periods.setdefault(host, [])
        self._last_index[host] = max(starved.index, self._last_index.get(host, 0))
        if self.now & self._bits[host] or len(periods) >= PERIODS_MAX:
            last = periods[-1]
            last.earliest, last.until, last.latest = min(last.earliest, starved.earliest), FOREVER, FOREVER
            last.stood_still = last.stood_still and bool(starved.value.stood_still)
            last.note_delay(starved.value.late_ns)
        else:
            periods.append(StarvedPeriod(starved))
            if starved.value.late_ns is not None and starved.value.late_ns >= self._detection_ns:
                self.stalled |= self._bits[host]
        self.now |= self._bits[host]

    def feed_recovered(self, host: str, recovered: Op) -> None:
        """Ends the host's period, unless a later `starved` was sorted ahead of this op."""
        if self.now & self._bits[host] and recovered.index > self._last_index[host]:
            self.now &= ~self._bits[host]
            self.stalled &= self.now
            self.all_phase &= self.now
            last = self.periods[host][-1]
            last.until, last.latest = max(last.since, recovered.time), max(last.earliest, recovered.latest)
            last.note_delay(recovered.value.longest_ns)

    def excuses(self, hosts: Iterable[str], since: int, until: int, error_ns: int) -> list[Excuse]:
        """Returns the times in which one of `hosts` may have been starved.

        Args:
            hosts: The hosts of a span.
            since: Its start, in nanoseconds of the run.
            until: Its end.  The result has every period that touches the span, and perhaps others.
            error_ns: The greatest `time_error` of the history so far.
        """
        periods = self._near(hosts, since - 2 * error_ns, until + 2 * error_ns)
        return [period.excuse(self._detection_ns) for period in periods]

    def known_losses(self, hosts: Iterable[str], since: int, until: int) -> list[Excuse]:
        """Like `excuses`, but returns only the time that the hosts are known to have lost."""
        return [Excuse(p.since, p.late_until, False) for p in self._near(hosts, since, until)]

    def acquitting(self, hosts: Iterable[str], since: int, until: int, last: bool) -> list[Excuse]:
        """Like `known_losses`, but stalls restart the clock.  `last` puts a standstill's at the end of its period."""
        excuses = []
        for period in self._near(hosts, since, until):
            stall = period.is_stall(self._detection_ns)
            end = period.until if stall and not period.stood_still else period.late_until
            shift = period.until - end if stall and last and period.until < FOREVER else 0
            excuses.append(Excuse(period.since + shift, end + shift, stall))
        return excuses

    def _near(self, hosts: Iterable[str], since: int, until: int) -> list[StarvedPeriod]:
        near: list[StarvedPeriod] = []
        for host in hosts:
            periods = self.periods.get(host, [])
            first = max(0, bisect_left(periods, since, key=operator.attrgetter("since")) - 1)
            near += periods[first : bisect_left(periods, until + 1, key=operator.attrgetter("since"))]
        return near

    def notes(self, now: int, candidates: Container[str] = ()) -> list[str]:
        """One sentence for each host that was starved; `now` is the end of the history, in ns."""
        notes = []
        for host, periods in sorted(self.periods.items()):
            total_ns = sum(max(0, min(period.until, now) - period.since) for period in periods)
            longest_ns = max(period.delay_ns or 0 for period in periods)
            late = f"; late by up to {seconds(longest_ns)} s" if longest_ns else ""
            frequency = "once" if len(periods) == 1 else plural(len(periods), "time")
            excuse = "its delays are" if host in candidates else "that time is"
            notes.append(
                f"{host} was starved of CPU time for {seconds(total_ns)} s ({frequency}{late}); "
                f"{excuse} not held against its {'candidate' if host in candidates else 'server'}"
            )
        return notes
