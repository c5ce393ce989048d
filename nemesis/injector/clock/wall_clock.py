"""Shifts the host's real wall clock for faults, and corrects it afterward.

The *lead* is how far the wall clock is ahead of CLOCK_BOOTTIME, which nobody can set. The kernel steers both clocks
alike, so the lead stays constant until somebody sets the wall clock. The lead before the first fault is the correct
one. Each fault adds to it: a jump adds a fixed amount, and a drift a growing one.

The rules:

1.  Correcting the clock means restoring the correct lead. That accounts for the elapsed time, however late and however
    often it is done, whether by the injector, its watchdog or `onethrone heal`.
2.  Only the wall clock is set. The rate of the kernel's clocks is not touched, because the harness measures with
    CLOCK_MONOTONIC. So a drift is a series of small steps.
3.  Each change is verified by reading the lead back.
4.  After a reboot nothing is corrected, because the kernel takes the time from the hardware, which no fault touches.

Example: the correct lead is 5,000 s. A jump of an hour makes it 8,600 s. Ten minutes later it is set back to 5,000 s.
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
"""The wall clock is read between two readings of CLOCK_BOOTTIME. If those are further apart than this, retry."""
TRIES = 5
OFFSET_MAX_MS = 86_400_000
RATE_MIN, RATE_MAX = 0.5, 2.0


def read_clock() -> int:
    """Returns the host's wall clock time in nanoseconds."""
    return time.clock_gettime_ns(time.CLOCK_REALTIME)


def set_clock(wall_ns: int) -> None:
    """Sets the host's wall clock. No other function in Onethrone does that. Raises OSError."""
    time.clock_settime_ns(time.CLOCK_REALTIME, wall_ns)


def since_boot() -> int:
    """Returns CLOCK_BOOTTIME in nanoseconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def lead() -> int:
    """Returns how many nanoseconds the wall clock is ahead of CLOCK_BOOTTIME."""
    readings = []
    for _ in range(TRIES):
        before, wall, after = since_boot(), read_clock(), since_boot()
        readings.append((after - before, wall - (before + after) // 2))
        if after - before <= READING_ERROR_NS:
            break
    return min(readings)[1]


def set_lead(target: int) -> int:
    """Sets the wall clock `target` nanoseconds ahead of CLOCK_BOOTTIME. Returns the measured lead. Raises Refused."""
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
    """One fault's effect on the wall clock: `offset` at the boot time `since`, plus (rate - 1) seconds per second.

    Times are in nanoseconds.
    """

    since: int
    offset: int
    rate: float

    def at(self, now: int) -> int:
        """Returns how many nanoseconds this fault has added to the wall clock at the CLOCK_BOOTTIME `now`."""
        return self.offset + round((now - self.since) * (self.rate - 1))


def shift_of(request: dict[str, Any]) -> Shift:
    """Returns the jump or drift that a request asks for, starting now. Raises Refused if the request is invalid."""
    ranges = {"jump": ("offset_ms", -OFFSET_MAX_MS, OFFSET_MAX_MS), "drift": ("rate", RATE_MIN, RATE_MAX)}
    change = request.get("change")
    if change not in ranges:
        raise Refused("change: %r is neither jump nor drift" % (change,))
    field, low, high = ranges[change]
    value = request.get(field)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
        raise Refused("%s: %r is not a number between %g and %g" % (field, value, low, high))
    return Shift(since_boot(), round(value * 1e6), 1.0) if change == "jump" else Shift(since_boot(), 0, float(value))


class ShiftedClock:
    """The wall clock of this host, and the faults that shift it."""

    def __init__(self) -> None:
        self.true_lead: int | None = None
        """The correct lead in nanoseconds, or None while the clock is not shifted."""
        self.faults: dict[str, Shift] = {}

    def add(self, fault_id: str, shift: Shift) -> None:
        """Registers a fault's shift, which takes effect at the next `apply`."""
        if self.true_lead is None:
            self.true_lead = lead()
        self.faults[fault_id] = shift

    def apply(self) -> dict[str, float]:
        """Sets the wall clock to the correct time plus the shifts of all faults. Raises Refused.

        Returns how many milliseconds the clock was ahead before and is ahead now, or {} if it was never shifted.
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
        """Returns what `heal` needs to correct the clock, or None if the clock is not shifted."""
        return None if self.true_lead is None else {"boot": boot_id(), "lead": self.true_lead}


def _ms(ns: int) -> float:
    """Converts nanoseconds to milliseconds, rounded to three decimals."""
    return round(ns / 1e6, 3)


def heal(state: dict[str, Any] | None) -> str | None:
    """Corrects the wall clock from a saved watchdog state, unless the host has rebooted since.

    Returns an error message if that fails, and None otherwise.
    """
    try:
        if state and state["boot"] == boot_id():
            set_lead(state["lead"])
    except (Refused, OSError) as error:
        return str(error)
    return None
