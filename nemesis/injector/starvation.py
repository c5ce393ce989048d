"""Detects that this host is short of CPU time (CPU-starved), by measuring how late a sleeping thread wakes up.

A thread sleeps for `PERIOD_S` in a loop, and checks CLOCK_MONOTONIC after each sleep. If an idle thread wakes up late,
so does every other process on this host, including the server. The daemon's own loop cannot measure this, because it
sometimes blocks on `nft` or on files.

    wakeups     |   |   |   |            |     |   |   |   |   |   |   |
    late                         ^^^^^^^    ^
    CPU-starved             |<-------------------------------->|
                     the last one on time         RECOVERED_S without a late one

The rules:

1.  When a wakeup is more than `LATE_S` late, the host counts as CPU-starved from the previous wakeup on, because nobody
    knows what happened in between.
2.  The host has recovered once its wakeups have been on time for `RECOVERED_S`. So repeated late wakeups make one long
    period, and there are at most two events in each `RECOVERED_S`.
3.  An overdue wakeup counts as late even before it happens, so a stall is reported while it lasts.

Example: the thread wakes up at 1.00 s and then at 1.45 s. The events are `starved` at 1.00 s (late by 0.40 s) and
`recovered` at 2.45 s.

Limitations: the scheduler favors a thread that mostly sleeps, so a busy thread is delayed more than this shows. At a
load of 40 on two cores, this thread was at most 0.13 s late, while a JVM took up to 4 s to boot instead of one.
`nemesis.injector.cpu_wait` measures that. This thread notices what the scheduler's counters miss, such as a hypervisor
that runs another machine, and it shows how long a single delay was.
"""

from __future__ import annotations

import threading
import time
from typing import Any, Callable

PERIOD_S = 0.05
"""Seconds between two wakeups. Twenty per second use less than a thousandth of a core."""
LATE_S = 0.1
"""Seconds by which a wakeup must be overdue to count as late.

The deadlines of guarantees allow one second for busy hosts. An election takes about eight sequential steps (vote,
count, connect, propose an epoch, acknowledge it, synchronize, acknowledge that, begin), and eight such delays fit into
that second.
"""
RECOVERED_S = 1.0
"""Seconds without a late wakeup after which the host has recovered. Delayed work is done by then."""

Event = tuple[str, dict[str, Any]]
"""An event's name and its fields."""


class WakeupTracker:
    """Turns a thread's wakeup times, in monotonic nanoseconds, into `starved` and `recovered` events."""

    def __init__(self, now: int) -> None:
        self.woke = now
        """The time of the last wakeup."""
        self._starved_since: int | None = None
        self._late_at = now
        """The last time at which a wakeup was late or overdue."""
        self._longest = 0

    def wake(self, now: int) -> Event | None:
        """Records a wakeup at `now`. Returns a `starved` or `recovered` event if the state changed."""
        event = self.check(now)
        self.woke = now
        return event

    def check(self, now: int) -> Event | None:
        """Updates the state as if the thread woke up at `now`, without recording a wakeup.

        Returns a `starved` or `recovered` event if the state changed.
        """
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
    """Detects CPU starvation in a background thread, from its creation until `stop`.

    That thread calls `on_event` whenever it has a new event for `pop_events`.
    """

    def __init__(self, on_event: Callable[[], None]) -> None:
        self._on_event = on_event
        self._lock = threading.Lock()
        self._wakes = WakeupTracker(time.monotonic_ns())
        self._events: list[Event] = []
        self._is_stopped = False
        threading.Thread(target=self._measure, name="starvation", daemon=True).start()

    def stop(self) -> None:
        """Ends the measurement for good."""
        self._is_stopped = True

    def _measure(self) -> None:
        """Sleeps in a loop, and records each wakeup. Runs in the background thread."""
        while not self._is_stopped:
            time.sleep(PERIOD_S)
            with self._lock:
                event = self._wakes.wake(time.monotonic_ns())
                self._record(event)
            if event is not None:
                self._on_event()

    def _record(self, event: Event | None) -> None:
        """Queues the event for `pop_events`, unless it is None."""
        if event is not None:
            self._events.append(event)

    def pop_events(self) -> list[Event]:
        """Returns the events since the last call, including one for a stall in progress."""
        with self._lock:
            if not self._is_stopped:
                self._record(self._wakes.check(time.monotonic_ns()))
            events, self._events = self._events, []
            return events
