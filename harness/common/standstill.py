"""Notices that this process stood still: the machine was suspended, or somebody stopped the process.

The monotonic clock goes on during a stop, and stands still during a suspension.  CLOCK_BOOTTIME goes on during both.

    clock = RunningClock()
    while clock.now() < deadline:     # a stop of an hour brings the deadline no closer
        time.sleep(0.1)
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

STANDSTILL_S = 5.0
"""A longer gap between two readings is a standstill.  At a load of 40 on two cores, threads woke 0.13 s late."""
WATCH_S = 0.5


def suspended_s() -> float:
    """The time for which this machine was suspended since it booted.  A busy machine makes it too small at worst."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()


class RunningClock:
    """The time for which this process has run.  Read it at least once a second, or use `watching`."""

    def __init__(self) -> None:
        self.stood_still_s = 0.0
        self._started_at = self._read_at = time.clock_gettime(time.CLOCK_BOOTTIME)

    def now(self) -> float:
        """Seconds since the clock was created, without the standstills."""
        before, self._read_at = self._read_at, time.clock_gettime(time.CLOCK_BOOTTIME)
        if self._read_at - before > STANDSTILL_S:
            self.stood_still_s += self._read_at - before
        return self._read_at - self._started_at - self.stood_still_s

    @contextlib.contextmanager
    def watching(self, on_standstill: Callable[[], object]) -> Iterator[None]:
        """Read the clock from a thread during the block, until the first standstill."""
        done = threading.Event()

        def read() -> None:
            while not done.wait(WATCH_S):
                self.now()
                if self.stood_still_s:
                    on_standstill()
                    return

        threading.Thread(target=read, name="standstill", daemon=True).start()
        try:
            yield
        finally:
            done.set()
