"""Labs side by side: decides when this machine has room for one more.

The model.  A lab waits most of the time, so a machine carries several for each core.  How many depends on the system,
its timeouts, and whatever else runs there, so the pool does not count: it watches.  Its caller starts the runs, and
asks first.

    while work:
        if pool.has_room(len(running)):
            running.append(start_a_run())
            pool.started()
        ...                                    # and `pool.finished(starved)` for each run that has ended

The rules:

1.  One lab always has room.
2.  The cost of a lab is the recent load of the machine, divided by the labs that ran.  Another one starts if that
    brings the cores closer to `BUSY`, and the memory has room for it.  The present load would mislead: a lab that boots
    or ends takes little.  Starts are spaced out, so that boots do not coincide.
3.  Starvation lowers the limit to three quarters of the labs that run, and each `HOLD_S` without it raises the limit
    again, as TCP's congestion control does.  The pool measures starvation as a host does, so it backs off while the
    runs are still judged.  No run is stopped for it.
4.  A number that the user gave (`--jobs`) is the limit, whatever the machine does.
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
"""Seconds for which a new limit stays."""
BACKOFF = 0.75
LAB_BYTES = 1 << 30
"""Memory that is assumed for a lab that has not booted yet: five JVMs fit."""
BOOT_S = 5.0
"""Seconds after which a lab's memory is in use."""
STARVED_REASONS = frozenset({"starved", "clock-error", "uncertain"})
_CGROUP = Path("/sys/fs/cgroup")


def starved(codes: Collection[str]) -> bool:
    """Whether a run that is unknown for reasons with these codes may have lacked CPU time."""
    return not STARVED_REASONS.isdisjoint(codes)


class Load(NamedTuple):
    """What the machine did since it was last measured."""

    busy: float
    """The share of its cores that was in use, from 0 to 1."""
    available_bytes: int
    starved: bool
    """Whether a thread that had nothing to do woke late."""


class Machine:
    """The cores and the memory that this process may use, within the limits of its container."""

    def __init__(self) -> None:
        self._cpus = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        self.cores = min(len(self._cpus), _quota_cores())
        self._ticks = self._read_ticks()

    def measure(self) -> Load:
        before, self._ticks = self._ticks, self._read_ticks()
        free, total = (now - then for now, then in zip(self._ticks, before, strict=True))
        late = any(name == "starved" for name, _ in _monitor().pop_events())
        return Load(1 - free / total if total > 0 else 0.0, _available_bytes(), late)

    def _read_ticks(self) -> tuple[int, int]:
        """The free ticks of our cores so far, and all their ticks.  Niced work is free, unless ours is niced too."""
        rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
        ours = [[int(word) for word in row[1:9]] for row in rows if row and row[0] in self._cpus]
        gives_way = os.nice(0) <= 0
        return sum(nice * gives_way + idle + iowait for _, nice, _, idle, iowait, *_ in ours), sum(map(sum, ours))


@cache
def _monitor() -> StarvationMonitor:
    """Its thread lasts as long as the process."""
    return StarvationMonitor()


def _numbers(*names: str) -> list[int]:
    """The numbers in these files of our cgroup; none if one is missing, or says that there is no limit."""
    with contextlib.suppress(OSError, ValueError):
        return [int(word) for name in names for word in (_CGROUP / name).read_text().split()]
    return []


def _quota_cores() -> float:
    quota_us, period_us = _numbers("cpu.max") or _numbers("cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us") or (0, 0)
    return quota_us / period_us if quota_us > 0 else math.inf


def _field(file: Path, name: str) -> int:
    """The number after this word; 0 if there is none."""
    with contextlib.suppress(OSError, ValueError):
        words = file.read_text().split()
        return int(words[words.index(name) + 1])
    return 0


def _available_bytes() -> int:
    available = _field(Path("/proc/meminfo"), "MemAvailable:") << 10
    for limit, usage, statistics in (
        ("memory.max", "memory.current", "memory.stat"),
        ("memory/memory.limit_in_bytes", "memory/memory.usage_in_bytes", "memory/memory.stat"),
    ):
        if numbers := _numbers(limit, usage):  # the usage includes a page cache that the kernel would drop
            available = min(available, numbers[0] - numbers[1] + _field(_CGROUP / statistics, "inactive_file"))
    return available


class Pool:
    """Room for labs on this machine.  It never blocks.

    Attributes:
        maximum: The most labs that it ever allows.
        size: The most that it allows now, if the machine is not busy.
    """

    def __init__(
        self, jobs: int | None = None, machine: Machine | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """`jobs` is the number of labs; None: as many as the machine carries."""
        self._machine, self._clock, self._is_fixed = machine or Machine(), clock, bool(jobs)
        self.maximum = self.size = jobs or math.ceil(LABS_PER_CORE_MAX * self._machine.cores)
        self._load = Load(0.0, 0, False)
        self._mean_busy = self._mean_labs = 0.0
        self._running = 0
        self._starts: list[float] = []
        """When the labs started that may still be booting."""
        self._measured_at = self._resized_at = clock()
        self._lowered_at = -math.inf

    def has_room(self, running: int) -> bool:
        """Whether another lab may start beside those that run."""
        if self._is_fixed:
            return running < self.size
        self._running, now = running, self._clock()
        if now - self._measured_at >= SAMPLE_S:
            self._measure(now)
        self._starts = [at for at in self._starts if now - at < BOOT_S]
        spaced = not self._starts or now - self._starts[-1] >= SPACING_S / self._machine.cores
        has_memory = self._load.available_bytes >= (len(self._starts) + 1) * LAB_BYTES
        has_cores = self._mean_busy * (running + 0.5) < BUSY * self._mean_labs
        return not running or (running < self.size and spaced and has_memory and has_cores)

    def started(self) -> None:
        """Note that a lab has started."""
        if not self._is_fixed:
            self._starts.append(self._clock())

    def finished(self, starved: bool) -> None:
        """Note that a lab has ended, and whether its verdict suffered from `starved` hosts."""
        if starved and not self._is_fixed:
            self._back_off(self._clock())

    def _measure(self, now: float) -> None:
        self._load, weight = self._machine.measure(), 1 - math.exp((self._measured_at - now) / SMOOTHING_S)
        self._mean_busy += weight * (self._load.busy - self._mean_busy)
        self._mean_labs += weight * (self._running - self._mean_labs)
        self._measured_at = now
        if self._load.starved:
            self._back_off(now)
        elif now - self._resized_at >= HOLD_S:
            self.size = min(self.maximum, self.size + math.ceil(self._machine.cores / 2))
            self._resized_at = now

    def _back_off(self, now: float) -> None:
        if now - self._lowered_at >= HOLD_S:  # until then, the labs that were too many still run
            self.size = max(1, min(self.size, math.floor(BACKOFF * self._running)))
            self._lowered_at = now
        self._resized_at = now
