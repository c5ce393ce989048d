"""The pool gives a machine as many labs as it can carry, and fewer when threads wait for a CPU or runs are lost."""

from __future__ import annotations

import itertools
import os
import random
from pathlib import Path
from statistics import fmean, median
from typing import NamedTuple

import pytest

from onethrone.harness.series import machine_load
from onethrone.harness.series.machine_load import LocalMachine, MachineLoad
from onethrone.harness.series.pool import BUSY, LabPool

GB = 1 << 30
STEP_S = 1.0


class System(NamedTuple):
    """A system's labs boot for `boot_cpu_s` of CPU time, and then need `cores` on average for `run_s`."""

    boot_cpu_s: float
    cores: float
    run_s: float
    threads: float = 3.0
    """The runnable threads for each core that it asks for."""


WAITING, QUICK, HEAVY = System(25, 0.3, 420), System(8, 0.7, 60), System(15, 1.5, 80, threads=6)
BOOT_CORES = 1.5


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
            self._step()
            while self.pool.has_room(len(self.labs)):
                self.labs.append(ModelLab(next(self._systems)))
                self.pool.started()
            counts.append(len(self.labs))
        return counts

    def _step(self) -> None:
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


@pytest.mark.parametrize(
    ("system", "cores", "least", "most"),
    [(WAITING, 2, 4, 6), (QUICK, 2, 1.6, 2), (HEAVY, 2, 1, 1), (QUICK, 16, 15, 21)],
)
def test_the_number_of_labs_follows_what_one_costs(system: System, cores: int, least: float, most: int) -> None:
    machine = Model(system, cores=cores)
    labs = machine.labs_for(600)
    assert least <= fmean(labs[120:])
    assert max(labs) <= most, "not even at the start"
    assert not any(machine.lost)
    assert least - 1 <= machine.pool.size <= most


def test_a_system_that_mostly_waits_gets_its_labs_as_fast_as_they_can_boot() -> None:
    assert Model(WAITING).labs_for(90)[-1] >= 4


def test_systems_of_very_different_costs_lose_few_runs() -> None:
    machine = Model(QUICK, HEAVY, WAITING, QUICK, HEAVY, QUICK, HEAVY)
    labs = machine.labs_for(3600)
    assert fmean(machine.lost) <= 1 / 20
    assert fmean(labs) > 1.5
    assert median(load.queue_per_core for load in machine.loads) < 5


def test_lost_runs_lower_the_load_even_if_the_run_queue_looks_harmless() -> None:
    machine = Model(System(2, 0.2, 60), starves_at=2.4)
    labs = machine.labs_for(2400)
    assert 0 < fmean(machine.lost) <= 1 / 20
    assert fmean(labs) > 3


def test_a_long_run_queue_lowers_the_budget_and_a_short_one_raises_it_again() -> None:
    machine = Model(WAITING, starves_at=999)
    machine.labs_for(200)
    machine.other_cores = 4
    machine.labs_for(100)
    assert machine.pool.budget_cores < 0.8 * BUSY * machine.cores
    assert machine.labs_for(400)[-1] == 1
    machine.other_cores = 0
    assert machine.labs_for(900)[-1] >= 4


def test_it_takes_more_than_twenty_good_runs_to_make_up_for_a_lost_one() -> None:
    pool = Model(QUICK).pool
    pool.finished(starved=True)
    budgets = []
    for _ in range(40):
        pool.finished(starved=False)
        budgets.append(pool.budget_cores)
    assert budgets[20] < budgets[-1] == pytest.approx(2 * BUSY)


def test_labs_that_still_boot_count_against_the_memory() -> None:
    assert max(Model(WAITING, cores=64, memory_gb=3.5).labs_for(300)) == 3


def test_one_lab_runs_even_without_room() -> None:
    assert set(Model(HEAVY, memory_gb=0.1, starves_at=0).labs_for(200)) == {1}


def test_a_given_number_holds_whatever_the_machine_does() -> None:
    assert set(Model(HEAVY, jobs=3, memory_gb=0.1, starves_at=0).labs_for(200)) == {3}


def test_this_machine_can_be_measured() -> None:
    machine = LocalMachine()
    assert 0 < machine.cores <= len(os.sched_getaffinity(0))
    load = machine.measure()
    assert load.busy_cores >= 0
    assert load.queue_per_core >= 0
    assert 1 << 24 < load.available_bytes < os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def test_a_container_that_uses_up_its_quota_is_busy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_load, "_CGROUP", tmp_path)
    (tmp_path / "cpu.max").write_text("50000 100000")
    (tmp_path / "cpu.stat").write_text("usage_usec 0")
    machine = LocalMachine()
    (tmp_path / "cpu.stat").write_text("usage_usec 60000000")
    assert machine.cores == 0.5
    assert machine.measure().busy_cores > 0.5
