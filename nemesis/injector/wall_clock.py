"""The host's own wall clock, moved by faults, and put right again.

The model.  The wall clock is ahead of CLOCK_BOOTTIME, which nobody can set, by a *lead*.  The kernel steers both clocks
alike, so the lead stays the same until somebody sets the wall clock.  The lead before the first fault is the right one.
Each fault adds to it: a jump once, a drift more and more.

The rules:

1.  To put the clock right is to make its lead the right one again.  The time that passed meanwhile is in it, however
    late that is done, and however often: by the injector, its guardian, or `onethrone heal`.
2.  Only the wall clock is set.  The rate of the kernel's clocks is not touched, for the harness reckons by
    CLOCK_MONOTONIC.  So a drift is a row of small steps.
3.  What was set counts when the lead shows it.
4.  After a boot nothing is put right: the kernel has the time from its hardware, which no fault touches.

Example: right is a lead of 5,000 s.  A jump of an hour makes it 8,600 s.  Ten minutes later the lead is made 5,000 s.
"""

from __future__ import annotations

import time
from typing import Any, Dict, NamedTuple, Optional

from onethrone.nemesis.injector.capabilities import boot_id
from onethrone.nemesis.injector.deadlines import PACE
from onethrone.nemesis.injector.errors import Refused

EXACT_NS = 1_000_000
"""How far the clock may be from where it was set."""
SETTING_NS = 500_000_000
"""Maximum time to try: on a busy host a lot may pass between the look at one clock and the setting of the other."""
GOOD_NS = 20_000
"""Between two looks at CLOCK_BOOTTIME, the wall clock is read; longer than this, it is tried again."""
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
    looks = []
    for _ in range(TRIES):
        before, wall, after = since_boot(), read_clock(), since_boot()
        looks.append((after - before, wall - (before + after) // 2))
        if after - before <= GOOD_NS:
            break
    return min(looks)[1]


def put(wanted: int) -> int:
    """Set the wall clock so that it has this lead; returns the lead that it then has.  Raises Refused."""
    until = since_boot() + PACE.stretched(SETTING_NS)
    while True:
        try:
            set_clock(since_boot() + wanted)
        except OSError as error:
            raise Refused("the host's clock cannot be set: %s" % error.strerror) from None
        found = lead()
        if abs(found - wanted) <= EXACT_NS:
            return found
        if since_boot() > until:
            raise Refused("the host's clock was set, and is %.3f ms off" % ((found - wanted) / 1e6))


class Shift(NamedTuple):
    """What one fault adds to the lead: from `since` on `offset`, and (rate - 1) for every second.  Nanoseconds."""

    since: int
    offset: int
    rate: float

    def at(self, now: int) -> int:
        return self.offset + round((now - self.since) * (self.rate - 1))


def shift_of(request: Dict[str, Any]) -> Shift:
    """The shift that is asked for, from now on.  Raises Refused."""
    bounds = {"jump": ("offset_ms", -OFFSET_MAX_MS, OFFSET_MAX_MS), "drift": ("rate", RATE_MIN, RATE_MAX)}
    change = request.get("change")
    if change not in bounds:
        raise Refused("change: %r is neither jump nor drift" % (change,))
    field, low, high = bounds[change]
    value = request.get(field)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not low <= value <= high:
        raise Refused("%s: %r is not a number from %g to %g" % (field, value, low, high))
    return Shift(since_boot(), round(value * 1e6), 1.0) if change == "jump" else Shift(since_boot(), 0, float(value))


class ShiftedClock:
    """The wall clock of this host, and the faults that shift it."""

    def __init__(self) -> None:
        self.right: Optional[int] = None
        """The right lead; None while the clock is right."""
        self.faults: Dict[str, Shift] = {}

    def hold(self, fault_id: str, shift: Shift) -> None:
        """From the next `put` on, the clock is shifted by this, too."""
        if self.right is None:
            self.right = lead()
        self.faults[fault_id] = shift

    def put(self) -> Dict[str, float]:
        """Set the clock to where the faults want it.

        Returns how far ahead of the right time it was before, and is now.  Raises Refused.
        """
        if self.right is None:
            return {}
        before, now = lead(), since_boot()
        after = put(self.right + sum(shift.at(now) for shift in self.faults.values()))
        evidence = {"ahead_before_ms": _ms(before - self.right), "ahead_ms": _ms(after - self.right)}
        if not self.faults:
            self.right = None
        return evidence

    def to_guardian(self) -> Optional[Dict[str, Any]]:
        return None if self.right is None else {"boot": boot_id(), "lead": self.right}


def _ms(ns: int) -> float:
    return round(ns / 1e6, 3)


def heal(state: Optional[Dict[str, Any]]) -> str:
    """For the guardian, and after it: put the clock right.  Returns why that failed."""
    try:
        if state and state["boot"] == boot_id():
            put(state["lead"])
    except (Refused, OSError) as error:
        return str(error)
    return ""
