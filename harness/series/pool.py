"""Decides when this machine has room for one more lab in parallel.

A lab is idle most of the time, so each core can handle several. How many depends on the system under test, its
timeouts, and whatever else runs on the machine. The pool therefore measures the load instead of using a fixed number.
It does not start runs itself. The caller asks it before each start:

    while work:
        if pool.has_room(len(running)):
            running.append(start_a_run())
            pool.started()
        ...                                    # and `pool.finished(starved)` for each run that has ended

The rules:

1.  There is always room for one lab.
2.  The cost of a lab is the machine's average load divided by the average number of labs. Another lab starts if that
    brings the CPU usage closer to `BUSY` and there is enough memory. The current load would be misleading, because a
    lab uses little CPU while it boots or shuts down. Starts are spaced out so that boots do not coincide.
3.  CPU starvation lowers the limit to three quarters of the running labs. Every `HOLD_S` seconds without starvation
    raise it again, as in TCP's congestion control. The pool detects starvation the same way as a host does, so it backs
    off while the runs can still be checked. It never stops a run.
4.  If the user gave a number with `--jobs`, that is the limit, regardless of the load.
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections.abc import Callable, Collection
from functools import cache
from pathlib import Path
from typing import NamedTuple

from onethrone.nemesis.injector.starvation import StarvationMonitor

LABS_PER_CORE_MAX = 6
BUSY = 0.9
"""The share of the cores to keep in use."""
SAMPLE_S, SMOOTHING_S = 0.5, 15.0
"""Seconds between two measurements of the load, and the time constant of the averages."""
SPACING_S = 4.0
"""Seconds between two starts on a single core."""
HOLD_S = 20.0
"""Seconds for which the pool keeps a new limit before changing it again."""
BACKOFF = 0.75
"""After CPU starvation, the limit drops to this share of the running labs."""
LAB_BYTES = 1 << 30
"""The memory reserved for a lab that is still booting. It is enough for five JVMs."""
BOOT_S = 5.0
"""Seconds after its start by which a lab is assumed to have allocated its memory."""
STARVED_REASONS = frozenset({"starved", "clock-error", "uncertain"})
"""The reasons for an inconclusive verdict that can be caused by a lack of CPU time."""
_CGROUP = Path("/sys/fs/cgroup")


def starved(codes: Collection[str]) -> bool:
    """Returns True if any of these reason codes of an inconclusive run suggests that it was short of CPU time."""
    return not STARVED_REASONS.isdisjoint(codes)


class MachineLoad(NamedTuple):
    """The machine's load since the previous measurement."""

    busy: float
    """The share of its cores that was in use, from 0 to 1."""
    available_bytes: int
    starved: bool
    """Whether an idle monitoring thread woke up late, which indicates CPU starvation."""


class LocalMachine:
    """Measures the cores and the memory that this process may use, within the limits of its container."""

    def __init__(self) -> None:
        self._cpus = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        self.cores = min(len(self._cpus), _quota_cores())
        self._ticks = self._read_ticks()

    def measure(self) -> MachineLoad:
        """Returns the CPU usage and starvation since the previous call, and the memory available now."""
        before, self._ticks = self._ticks, self._read_ticks()
        free, total = (now - then for now, then in zip(self._ticks, before, strict=True))
        late = any(name == "starved" for name, _ in _monitor().pop_events())
        return MachineLoad(1 - free / total if total > 0 else 0.0, _available_bytes(), late)

    def _read_ticks(self) -> tuple[int, int]:
        """Returns the free and the total CPU ticks since boot, summed over the cores that we may use.

        Time spent on niced processes counts as free, because they yield to us, unless this process is niced too.
        """
        rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
        ours = [[int(word) for word in row[1:9]] for row in rows if row and row[0] in self._cpus]
        free = sum(idle + iowait for _, _, _, idle, iowait, *_ in ours)
        if os.nice(0) <= 0:
            free += sum(nice for _, nice, *_ in ours)
        return free, sum(map(sum, ours))


@cache
def _monitor() -> StarvationMonitor:
    """Returns the shared starvation monitor. Its thread runs until the process exits."""
    return StarvationMonitor()


def _cgroup_numbers(*names: str) -> list[int]:
    """Returns the integers in these files of our cgroup, or [] if a file is missing or says "max" (no limit)."""
    with contextlib.suppress(OSError, ValueError):
        return [int(word) for name in names for word in (_CGROUP / name).read_text().split()]
    return []


def _quota_cores() -> float:
    """Returns the CPU quota of our cgroup (v2 or v1) as a number of cores, or infinity if there is none."""
    quota_us, period_us = (
        _cgroup_numbers("cpu.max") or _cgroup_numbers("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us") or (0, 0)
    )
    return quota_us / period_us if quota_us > 0 else math.inf


def _number_after(file: Path, name: str) -> int:
    """Returns the integer that follows the word `name` in a file such as /proc/meminfo, or 0 if there is none."""
    with contextlib.suppress(OSError, ValueError):
        words = file.read_text().split()
        return int(words[words.index(name) + 1])
    return 0


def _available_bytes() -> int:
    """Returns the available memory of the machine, or what is left of our cgroup's limit if that is less."""
    available = _number_after(Path("/proc/meminfo"), "MemAvailable:") << 10
    for limit, usage, statistics in (
        ("memory.max", "memory.current", "memory.stat"),
        ("memory/memory.limit_in_bytes", "memory/memory.usage_in_bytes", "memory/memory.stat"),
    ):
        if numbers := _cgroup_numbers(limit, usage):  # the usage includes a page cache that the kernel would drop
            available = min(available, numbers[0] - numbers[1] + _number_after(_CGROUP / statistics, "inactive_file"))
    return available


class LabPool:
    """Decides how many labs may run on this machine at once. No method blocks.

    Attributes:
        maximum: The highest limit that the pool will ever set.
        size: The current limit. A busy machine may have room for fewer labs.
    """

    def __init__(
        self, jobs: int | None = None, machine: LocalMachine | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Creates a pool for exactly `jobs` labs, or for as many as the machine can handle if `jobs` is None."""
        self._machine, self._clock, self._is_fixed = machine or LocalMachine(), clock, bool(jobs)
        self.maximum = self.size = jobs or math.ceil(LABS_PER_CORE_MAX * self._machine.cores)
        self._load = MachineLoad(0.0, 0, False)
        self._mean_busy = self._mean_labs = 0.0
        self._running = 0
        self._starts: list[float] = []
        """The start times of the labs that may still be booting."""
        self._measured_at = self._resized_at = clock()
        self._lowered_at = -math.inf

    def has_room(self, running: int) -> bool:
        """Returns True if another lab may start while `running` labs are already running."""
        if self._is_fixed:
            return running < self.size
        self._running, now = running, self._clock()
        if now - self._measured_at >= SAMPLE_S:
            self._measure(now)
        self._starts = [at for at in self._starts if now - at < BOOT_S]
        spaced = not self._starts or now - self._starts[-1] >= SPACING_S / self._machine.cores
        has_memory = self._load.available_bytes >= (len(self._starts) + 1) * LAB_BYTES
        # One more lab brings the load closer to BUSY if half of its average cost still fits below BUSY.
        has_cores = self._mean_busy * (running + 0.5) < BUSY * self._mean_labs
        return not running or (running < self.size and spaced and has_memory and has_cores)

    def started(self) -> None:
        """Records that a lab has started, so that the next start is delayed and memory is reserved."""
        if not self._is_fixed:
            self._starts.append(self._clock())

    def finished(self, starved: bool) -> None:
        """Records that a lab has ended. If its hosts were short of CPU time (`starved`), lowers the limit."""
        if starved and not self._is_fixed:
            self._back_off(self._clock())

    def _measure(self, now: float) -> None:
        """Updates the load averages. Lowers the limit on CPU starvation, or raises it after a calm period."""
        self._load = self._machine.measure()
        weight = 1 - math.exp((self._measured_at - now) / SMOOTHING_S)  # for exponential moving averages
        self._mean_busy += weight * (self._load.busy - self._mean_busy)
        self._mean_labs += weight * (self._running - self._mean_labs)
        self._measured_at = now
        if self._load.starved:
            self._back_off(now)
        elif now - self._resized_at >= HOLD_S:
            self.size = min(self.maximum, self.size + math.ceil(self._machine.cores / 2))
            self._resized_at = now

    def _back_off(self, now: float) -> None:
        """Lowers the limit after CPU starvation, at most once every `HOLD_S` seconds, and delays the next raise."""
        if now - self._lowered_at >= HOLD_S:  # give the excess labs time to finish before lowering it again
            self.size = max(1, min(self.size, math.floor(BACKOFF * self._running)))
            self._lowered_at = now
        self._resized_at = now
