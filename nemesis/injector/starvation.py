"""Whether this host gets the processor: the injector measures how late it wakes.

The model.  A thread sleeps for `PERIOD_S`, again and again, and each time sees by CLOCK_MONOTONIC how late it woke.
Where a thread that has nothing to do is late, so is every other process of this host, the server among them.  A
thread, and not the daemon's loop: that waits for `nft` and for files now and then, and is late without any need.

    wakes       |   |   |   |            |     |   |   |   |   |   |   |
    late                         ^^^^^^^    ^
    starved                 |<-------------------------------->|
                     the last that was in time    RECOVERED_S later without a late one

The rules:

1.  A host is starved from the last wake in time before one that is more than `LATE_S` late.  What happened between the
    two, nobody knows.
2.  It has recovered when it was in time for `RECOVERED_S`.  So a host that is late again and again is starved all the
    time, and there are at most two events in each `RECOVERED_S`.
3.  A wake that is due by now counts as one that is late: a stall is reported while it lasts.

Example: it wakes at 1.00 s and then at 1.45 s.  Event `starved` at 1.00 s, late by 0.40 s; event `recovered` at 2.45 s.

Limits.  The scheduler prefers a thread that sleeps most of the time, so one that computes for long gets less than this
shows.  At a load of 40 on two cores this thread was late by 0.13 s at most, and a JVM took up to 4 s to boot instead of
one.  `nemesis.injector.cpu_wait` measures that.  This thread notices what the scheduler's counters miss, such as a
hypervisor that runs another machine, and it shows how long a single delay was.
"""

from __future__ import annotations

import threading
import time
from typing import Any

PERIOD_S = 0.05
"""Seconds between two wakes: twenty a second take less than a thousandth of a core."""
LATE_S = 0.1
"""A wake that is later than this, in seconds, is late.

The bounds of promises have a second for busy hosts.  An election takes some eight steps of one server after another
(vote, count, connect, propose an epoch, acknowledge it, synchronize, acknowledge that, begin), and eight times this is
within that second.
"""
RECOVERED_S = 1.0
"""Seconds in time after which a host has recovered: what had to wait is done by then, within that same second."""

Event = tuple[str, dict[str, Any]]
"""Its name, and its fields."""


class WakeupTracker:
    """The wakes of one thread, each given by its time in nanoseconds; a wake makes at most one event."""

    def __init__(self, now: int) -> None:
        self.woke = now
        """The last wake."""
        self._starved_since: int | None = None
        self._late_at = now
        """The last moment at which it was late."""
        self._longest = 0

    def wake(self, now: int) -> Event | None:
        event = self.check(now)
        self.woke = now
        return event

    def check(self, now: int) -> Event | None:
        """As if it woke now, while it still sleeps."""
        late = now - self.woke - round(PERIOD_S * 1e9)
        if late > LATE_S * 1e9:
            self._late_at = now
            self._longest = max(self._longest, late)
            if self._starved_since is None:
                self._starved_since = self.woke
                return "starved", {"late_ns": late, "host_time": self.woke}
        elif self._starved_since is not None and now - self._late_at >= RECOVERED_S * 1e9:
            lasted = now - self._starved_since
            event = "recovered", {"lasted_ns": lasted, "longest_ns": self._longest, "host_time": now}
            self._starved_since, self._longest = None, 0
            return event
        return None


class StarvationMonitor:
    """Measures from its beginning to the end of the process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._wakes = WakeupTracker(time.monotonic_ns())
        self._events: list[Event] = []
        threading.Thread(target=self._measure, name="starvation", daemon=True).start()

    def _measure(self) -> None:
        while True:
            time.sleep(PERIOD_S)
            with self._lock:
                self._record(self._wakes.wake(time.monotonic_ns()))

    def _record(self, event: Event | None) -> None:
        if event is not None:
            self._events.append(event)

    def pop_events(self) -> list[Event]:
        """The events since the last call."""
        with self._lock:
            self._record(self._wakes.check(time.monotonic_ns()))
            events, self._events = self._events, []
            return events
