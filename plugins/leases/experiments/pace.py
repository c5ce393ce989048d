"""Decides when the machine can take another experiment."""

from __future__ import annotations

from onethrone.harness.util.process.machine_load import LocalMachine

TICK_S = 0.2
"""Seconds between two decisions, and so the shortest time between two starts."""
SWEEP_SHARE, LATER_SHARE = 0.8, 0.55
"""The share of the cores that may be busy when an experiment starts. After the sweep, the campaign's labs need some."""
SMOOTHING = 0.4
"""The weight of the latest measurement. Programs compute in bursts, and a gap between two is no idle machine."""
RUNNING_MIN, RUNNING_MAX = 4, 250
"""A few run on any machine, because they mostly wait, and others may keep it busy forever."""
FAIR_SHARE = 0.25
"""More run on a busy machine if they need less than this share of the cores together."""
FORCED_START_TICKS = 5
"""How many ticks apart they start on a busy machine."""
FREE_MEMORY_SHARE, FREE_MEMORY_MIN = 0.25, 512 << 20
"""How much of the memory that was available at first stays free, because programs grow after they have started."""


class Pace:
    """Follows the machine's load. Call `may_start` once in each tick."""

    def __init__(self) -> None:
        self._machine = LocalMachine()
        self._reserve = max(FREE_MEMORY_SHARE * self._machine.measure().available_bytes, FREE_MEMORY_MIN)
        self._busy_share = 0.0
        self._ticks_since_start = FORCED_START_TICKS
        self._cpu_s = self._wall_s = 0.0

    def on_finished(self, cpu_s: float, wall_s: float) -> None:
        """Notes how much CPU time an experiment has used, and how long it ran."""
        self._cpu_s += cpu_s
        self._wall_s += wall_s

    def may_start(self, running: int, *, is_sweeping: bool) -> bool:
        """Returns True if one more experiment may start beside those that are `running`."""
        load = self._machine.measure()
        latest = load.busy_cores / self._machine.cores
        self._busy_share += SMOOTHING * (latest - self._busy_share)
        self._ticks_since_start += 1
        has_cpu = max(latest, self._busy_share) < (SWEEP_SHARE if is_sweeping else LATER_SHARE)
        is_modest = running * self._cpu_s < FAIR_SHARE * self._machine.cores * self._wall_s
        is_forced = (running < RUNNING_MIN or is_modest) and self._ticks_since_start >= FORCED_START_TICKS
        has_room = running < RUNNING_MAX and (load.available_bytes > self._reserve or not running)
        if allowed := has_room and (has_cpu or is_forced):
            self._ticks_since_start = 0
        return allowed
