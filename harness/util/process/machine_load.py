"""Measures how busy this machine is: the cores in use, the length of its run queue, and the free memory.

The run queue shows how long servers and injectors wait for a CPU. With 6 runnable threads per core, each of them waits
five times as long as it runs. Other measures were tried, on two cores:

    cores in use                        0.8    1.3    1.8    2.0    2.0
    runnable threads                    0.9    3      7      10     23
    "some" in /proc/pressure/cpu        16 %   35 %   65 %   85 %   97 %

Pressure stall information barely tells a full machine from an overloaded one, and not every kernel has it. The load
average lags by a minute. A sleeping thread of our own wakes up on time under any load, because the scheduler shares the
CPU between sessions first (autogroup), and every lab has its own sessions.
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from pathlib import Path
from typing import NamedTuple

_CGROUP = Path("/sys/fs/cgroup")


class MachineLoad(NamedTuple):
    """One measurement of the machine."""

    busy_cores: float
    """How many cores were in use, on average since the previous measurement."""
    queue_per_core: float
    """How many threads are running or waiting for a CPU right now, per core."""
    available_bytes: int


class _Counters(NamedTuple):
    """The kernel's CPU counters at one time. The ticks are summed over the cores that we may use."""

    at_s: float
    free_ticks: int
    total_ticks: int
    cgroup_cpu_s: float
    queue_per_core: float


def usable_cores() -> float:
    """Returns how many cores this process may use, within the CPU quota of its container."""
    return min(len(os.sched_getaffinity(0)), _quota_cores())


class LocalMachine:
    """Measures the cores and the memory that this process may use, within the limits of its container."""

    def __init__(self, *, counts_niced: bool = False) -> None:
        """Niced processes yield to us, so their time counts as free, unless we are niced too or `counts_niced`."""
        self._counts_niced = counts_niced or os.nice(0) > 0
        self._cpus = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        self.cores = usable_cores()
        self._counters = self._read_counters()

    def measure(self) -> MachineLoad:
        """Returns the CPU usage since the previous call, and the run queue and the available memory now."""
        before, now = self._counters, self._read_counters()
        self._counters = now
        ticks = now.total_ticks - before.total_ticks
        busy_share = 1 - (now.free_ticks - before.free_ticks) / ticks if ticks > 0 else 0.0
        busy_cores = busy_share * self.cores
        if self.cores < len(self._cpus):  # a container can use up its quota while most of the machine is idle
            busy_cores = max(busy_cores, (now.cgroup_cpu_s - before.cgroup_cpu_s) / (now.at_s - before.at_s))
        return MachineLoad(busy_cores, now.queue_per_core, _available_bytes())

    def _read_counters(self) -> _Counters:
        """Reads the CPU counters of the machine and of our cgroup."""
        rows = {name: words for name, *words in map(str.split, Path("/proc/stat").read_text().splitlines())}
        ours = [[int(word) for word in words[:8]] for name, words in rows.items() if name in self._cpus]
        free = sum(idle + iowait for _, _, _, idle, iowait, *_ in ours)
        if not self._counts_niced:
            free += sum(nice for _, nice, *_ in ours)
        other_threads = max(0, int(rows.get("procs_running", ["0"])[0]) - 1)
        queue_per_core = other_threads / (os.cpu_count() or 1)
        return _Counters(time.monotonic(), free, sum(map(sum, ours)), _cgroup_cpu_s(), queue_per_core)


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


def _cgroup_cpu_s() -> float:
    """Returns the CPU time that our cgroup (v2 or v1) has used so far, or 0 if that is unknown."""
    if used_ns := _cgroup_numbers("cpuacct/cpuacct.usage"):
        return used_ns[0] / 1e9
    return _number_after(_CGROUP / "cpu.stat", "usage_usec") / 1e6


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
