"""A model of a machine on which a `LabPool` starts labs, in simulated time."""

from __future__ import annotations

import itertools
import random
from typing import NamedTuple

from onethrone.harness.runs.series.pool import LabPool
from onethrone.harness.util.process.machine_load import LocalMachine, MachineLoad

GB = 1 << 30
STEP_S = 1.0
BOOT_CORES = 1.5


class System(NamedTuple):
    """A system's labs boot for `boot_cpu_s` of CPU time, and then need `cores` on average for `run_s`."""

    boot_cpu_s: float
    cores: float
    run_s: float
    threads: float = 3.0
    """The runnable threads for each core that it asks for."""


class ModelLab:
    def __init__(self, system: System) -> None:
        self.system, self.boot_left_s, self.run_left_s = system, system.boot_cpu_s, system.run_s
        self.starved_s = 0.0


class Model(LocalMachine):
    """A machine on which labs come and go. A run is lost after 10 s with more than `starves_at` threads per core."""

    def __init__(
        self, *systems: System, cores: int = 2, jobs: int | None = None, memory_gb: float = 999, starves_at: float = 12
    ) -> None:
        self.cores, self.memory_gb, self.starves_at = cores, memory_gb, starves_at
        self.now = self.other_cores = 0.0
        self.labs: list[ModelLab] = []
        self.lost: list[bool] = []
        self.loads = [MachineLoad(0, 0, 0)]
        self._systems, self._rng = itertools.cycle(systems), random.Random(0)
        self.pool = LabPool(jobs, self, lambda: self.now)

    def measure(self) -> MachineLoad:
        return self.loads[-1]

    def labs_for(self, seconds: int) -> list[int]:
        """Lets time pass, and returns the number of labs in each second."""
        counts = []
        for _ in range(seconds):
            self.step()
            while self.pool.has_room(len(self.labs)):
                self.labs.append(ModelLab(next(self._systems)))
                self.pool.started()
            counts.append(len(self.labs))
        return counts

    def step(self) -> None:
        """Lets one second pass, without starting a lab."""
        self.now += STEP_S
        wanted = [
            BOOT_CORES if lab.boot_left_s > 0 else lab.system.cores * self._rng.uniform(0.4, 1.6) for lab in self.labs
        ]
        demand = self.other_cores + sum(wanted)
        slowdown = max(1.0, demand / self.cores)
        threads = self.other_cores + sum(
            cores * lab.system.threads for cores, lab in zip(wanted, self.labs, strict=True)
        )
        queue = threads * slowdown / self.cores
        booted = sum(lab.boot_left_s <= 0 for lab in self.labs)
        self.loads.append(MachineLoad(demand / slowdown, queue, round((self.memory_gb - booted) * GB)))
        for lab in list(self.labs):
            if lab.boot_left_s > 0:
                lab.boot_left_s -= STEP_S * BOOT_CORES / slowdown
                continue
            lab.run_left_s -= STEP_S
            if queue > self.starves_at:
                lab.starved_s += STEP_S
            if lab.run_left_s <= 0:
                self.labs.remove(lab)
                self.lost.append(lab.starved_s > 10)
                self.pool.finished(self.lost[-1])
