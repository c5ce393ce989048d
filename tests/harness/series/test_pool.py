"""The pool gives a machine as many labs as it carries, and fewer when hosts starve."""

from __future__ import annotations

import os

import pytest

from onethrone.harness.series.pool import LabPool, LocalMachine, MachineLoad

GB = 1 << 30


class Model(LocalMachine):
    """Two cores, on which labs of 40 s come and go.  Once booted, each takes memory and a share of the cores."""

    def __init__(self, lab_share: float, jobs: int | None = None, memory_gb: float = 64, starves_at: int = 99) -> None:
        self.cores, self.now = 2, 0.0
        self.lab_share, self.memory_gb, self.starves_at = lab_share, memory_gb, starves_at
        self.starts: list[float] = []
        self.pool = LabPool(jobs, self, lambda: self.now)

    def measure(self) -> MachineLoad:
        booted = sum(self.now - at > 3 for at in self.starts)
        labs = len(self.starts)
        return MachineLoad(
            min(1, (booted + (labs - booted) / 2) * self.lab_share),
            round((self.memory_gb - booted) * GB),
            labs >= self.starves_at,
        )

    def labs_for(self, seconds: int) -> list[int]:
        """The number of labs in each tenth of a second."""
        labs = []
        for _ in range(10 * seconds):
            self.now += 0.1
            self.starts = [at for at in self.starts if self.now - at < 40]
            if self.pool.has_room(len(self.starts)):
                self.starts.append(self.now)
                self.pool.started()
            labs.append(len(self.starts))
        return labs


@pytest.mark.parametrize(("lab_share", "least", "most"), [(0.01, 11, 12), (0.15, 5, 7), (0.45, 1.8, 3), (1.0, 1, 2)])
def test_the_number_of_labs_follows_what_one_costs(lab_share: float, least: int, most: int) -> None:
    labs = Model(lab_share).labs_for(300)[600:]
    assert least <= sum(labs) / len(labs) <= max(labs) <= most


def test_labs_that_still_boot_count_against_the_memory() -> None:
    assert max(Model(0.01, memory_gb=3.5).labs_for(300)) == 3


def test_one_lab_runs_even_without_room() -> None:
    assert set(Model(1.0, memory_gb=0.1, starves_at=0).labs_for(100)) == {1}


def test_starvation_lowers_the_limit_and_its_end_raises_it_again() -> None:
    machine = Model(0.01, starves_at=5)
    labs = machine.labs_for(900)[3000:]
    assert max(labs) == 5
    assert sum(labs) / len(labs) < 4
    machine.starves_at = 99
    assert max(machine.labs_for(300)) == machine.pool.maximum


def test_runs_that_starved_together_lower_the_limit_once() -> None:
    machine = Model(0.01)
    machine.labs_for(30)
    machine.pool.finished(starved=False)
    assert machine.pool.size == 12
    for _ in range(5):
        machine.pool.finished(starved=True)
    assert machine.pool.size == 9


def test_a_given_number_holds_whatever_the_machine_does() -> None:
    machine = Model(1.0, jobs=3, memory_gb=0.1, starves_at=0)
    machine.pool.finished(starved=True)
    assert set(machine.labs_for(30)[2:]) == {3}


def test_this_machine_can_be_measured() -> None:
    machine = LocalMachine()
    assert 0 < machine.cores <= len(os.sched_getaffinity(0))
    load = machine.measure()
    assert 0 <= load.busy <= 1
    assert 1 << 24 < load.available_bytes < os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
