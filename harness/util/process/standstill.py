"""Detects a *standstill*: this process did not run, because the machine was suspended or the process was stopped.

The monotonic clock keeps counting while a process is stopped, but not while the machine is suspended. CLOCK_BOOTTIME
counts during both.

    clock = RunningClock()
    while clock.now() < deadline:     # being stopped for an hour brings the deadline no closer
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
    """Returns the seconds that this machine has spent suspended since boot. High load can only make it too small."""
    return time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()


class RunningClock:
    """A clock that does not count time in which this process was stopped or suspended.

    It takes a long gap between two readings for a standstill, so read it at least once a second, or use `watching`.
    """

    def __init__(self) -> None:
        self.stood_still_s = 0.0
        self._started_at = self._read_at = time.clock_gettime(time.CLOCK_BOOTTIME)

    def now(self) -> float:
        """Returns the seconds since the clock was created, excluding standstills, and updates `stood_still_s`."""
        before, self._read_at = self._read_at, time.clock_gettime(time.CLOCK_BOOTTIME)
        if self._read_at - before > STANDSTILL_S:
            self.stood_still_s += self._read_at - before
        return self._read_at - self._started_at - self.stood_still_s

    @contextlib.contextmanager
    def watching(self, on_standstill: Callable[[], object]) -> Iterator[None]:
        """Reads the clock from a thread during the block, and calls `on_standstill` at the first standstill."""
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
