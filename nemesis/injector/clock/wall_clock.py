"""The host's own wall clock, moved by faults, and put right again.

The model.  The wall clock is ahead of CLOCK_BOOTTIME, which nobody can set, by a *lead*.  The kernel steers both clocks
alike, so the lead stays the same until somebody sets the wall clock.  The lead before the first fault is the right one.
Each fault adds to it: a jump once, a drift more and more.

The rules:

1.  To put the clock right is to make its lead the right one again.  The time that passed meanwhile is in it, however
    late that is done, and however often: by the injector, its watchdog, or `onethrone heal`.
2.  Only the wall clock is set.  The rate of the kernel's clocks is not touched, for the harness measures with
    CLOCK_MONOTONIC.  So a drift is a row of small steps.
3.  What was set counts when the lead shows it.
4.  After a boot nothing is put right: the kernel has the time from its hardware, which no fault touches.

Example: right is a lead of 5,000 s.  A jump of an hour makes it 8,600 s.  Ten minutes later the lead is made 5,000 s.
"""

from __future__ import annotations

import time
from typing import Any, NamedTuple

from onethrone.nemesis.injector.capabilities import boot_id
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused

TOLERANCE_NS = 1_000_000
"""How far the clock may be from where it was set."""
SETTING_NS = 500_000_000
"""Maximum time to try: on a busy host a lot may pass between reading one clock and setting the other."""
READING_ERROR_NS = 20_000
"""The wall clock is read between two readings of CLOCK_BOOTTIME.  If those are further apart than this, retry."""
TRIES = 5
OFFSET_MAX_MS = 86_400_000
RATE_MIN, RATE_MAX = 0.5, 2.0


def read_clock() -> int:
    return time.clock_gettime_ns(time.CLOCK_REALTIME)


def set_clock(wall_ns: int) -> None:
    """The only place that sets the time of a machine.  Raises OSError."""
    time.clock_settime_ns(time.CLOCK_REALTIME, wall_ns)


def since_boot() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def lead() -> int:
    """How far the wall clock is ahead of CLOCK_BOOTTIME."""
    readings = []
    for _ in range(TRIES):
        before, wall, after = since_boot(), read_clock(), since_boot()
        readings.append((after - before, wall - (before + after) // 2))
        if after - before <= READING_ERROR_NS:
            break
    return min(readings)[1]


def set_lead(target: int) -> int:
    """Set the wall clock so that it has this lead; returns the lead that it then has.  Raises Refused."""
    until = since_boot() + DEADLINES.scaled(SETTING_NS)
    while True:
        try:
            set_clock(since_boot() + target)
        except OSError as error:
            raise Refused("cannot set the host's clock: %s" % error.strerror) from None
        actual = lead()
        if abs(actual - target) <= TOLERANCE_NS:
            return actual
        if since_boot() > until:
            raise Refused("the host's clock was set, but is %.3f ms off" % ((actual - target) / 1e6))


class Shift(NamedTuple):
    """What one fault adds to the lead: from `since` on `offset`, and (rate - 1) for every second.  Nanoseconds."""

    since: int
    offset: int
    rate: float

    def at(self, now: int) -> int:
        return self.offset + round((now - self.since) * (self.rate - 1))


def shift_of(request: dict[str, Any]) -> Shift:
    """The shift that is asked for, from now on.  Raises Refused."""
    bounds = {"jump": ("offset_ms", -OFFSET_MAX_MS, OFFSET_MAX_MS), "drift": ("rate", RATE_MIN, RATE_MAX)}
    change = request.get("change")
    if change not in bounds:
        raise Refused("change: %r is neither jump nor drift" % (change,))
    field, low, high = bounds[change]
    value = request.get(field)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
        raise Refused("%s: %r is not a number between %g and %g" % (field, value, low, high))
    return Shift(since_boot(), round(value * 1e6), 1.0) if change == "jump" else Shift(since_boot(), 0, float(value))


class ShiftedClock:
    """The wall clock of this host, and the faults that shift it."""

    def __init__(self) -> None:
        self.true_lead: int | None = None
        """The right lead; None while the clock is right."""
        self.faults: dict[str, Shift] = {}

    def add(self, fault_id: str, shift: Shift) -> None:
        """From the next `apply` on, the clock is shifted by this, too."""
        if self.true_lead is None:
            self.true_lead = lead()
        self.faults[fault_id] = shift

    def apply(self) -> dict[str, float]:
        """Set the clock to where the faults want it.

        Returns how far ahead of the right time it was before, and is now.  Raises Refused.
        """
        if self.true_lead is None:
            return {}
        before, now = lead(), since_boot()
        after = set_lead(self.true_lead + sum(shift.at(now) for shift in self.faults.values()))
        evidence = {"ahead_before_ms": _ms(before - self.true_lead), "ahead_ms": _ms(after - self.true_lead)}
        if not self.faults:
            self.true_lead = None
        return evidence

    def watchdog_state(self) -> dict[str, Any] | None:
        return None if self.true_lead is None else {"boot": boot_id(), "lead": self.true_lead}


def _ms(ns: int) -> float:
    return round(ns / 1e6, 3)


def heal(state: dict[str, Any] | None) -> str:
    """For the watchdog, and after it: put the clock right.  Returns why that failed."""
    try:
        if state and state["boot"] == boot_id():
            set_lead(state["lead"])
    except (Refused, OSError) as error:
        return str(error)
    return ""
