"""The pool gives a machine as many labs as it can carry, and fewer when threads wait for a CPU or runs are lost."""

from __future__ import annotations

import os
from pathlib import Path
from statistics import fmean, median

import pytest

from onethrone.harness.runs.series.pool import BUSY, OVERLOAD_FACTOR, QUEUE_MAX
from onethrone.harness.util.process import machine_load
from onethrone.harness.util.process.machine_load import LocalMachine
from tests.support.model_machine import Model, System

WAITING, QUICK, HEAVY = System(25, 0.3, 420), System(8, 0.7, 60), System(15, 1.5, 80, threads=6)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "cores", "least", "most"),
    [(WAITING, 2, 4, 6), (QUICK, 2, 1.6, 3), (System(8, 0.95, 60), 2, 1.6, 2), (HEAVY, 2, 1, 1), (QUICK, 16, 15, 21)],
)
def test_the_number_of_labs_follows_what_one_costs(system: System, cores: int, least: float, most: int) -> None:
    machine = Model(system, cores=cores)
    labs = machine.labs_for(600)
    assert least <= fmean(labs[120:])
    assert max(labs) <= most, "not even at the start"
    assert not any(machine.lost)


def test_a_system_that_mostly_waits_gets_its_labs_as_fast_as_they_can_boot() -> None:
    assert Model(WAITING).labs_for(90)[-1] >= 4


def test_a_quiet_minute_does_not_admit_more_labs() -> None:
    machine = Model(WAITING._replace(run_s=3600))
    labs = machine.labs_for(300)[-1]
    for lab in machine.labs:
        lab.system = lab.system._replace(cores=0.8 * lab.system.cores)
    assert machine.labs_for(45)[-1] == labs
    assert machine.labs_for(200)[-1] > labs, "unless the labs stay cheap"


@pytest.mark.slow
def test_systems_of_very_different_costs_lose_few_runs() -> None:
    machine = Model(QUICK, HEAVY, WAITING, QUICK, HEAVY, QUICK, HEAVY)
    labs = machine.labs_for(4 * 3600)  # about 200 runs, so that a single loss does not decide the test
    assert fmean(machine.lost) <= 1 / 20
    assert fmean(labs) > 1.5
    assert median(load.queue_per_core for load in machine.loads) < 5


@pytest.mark.slow
def test_lost_runs_lower_the_load_even_if_the_run_queue_looks_harmless() -> None:
    machine = Model(System(2, 0.2, 60), starves_at=2.4)
    labs = machine.labs_for(2400)
    assert 0 < fmean(machine.lost) <= 1 / 20
    assert fmean(labs) > 3


@pytest.mark.slow
def test_a_long_run_queue_lowers_the_budget_and_a_short_one_raises_it_again() -> None:
    machine = Model(WAITING, starves_at=999)
    machine.labs_for(200)
    machine.other_cores = 4
    machine.labs_for(100)
    assert machine.pool.budget_cores < BUSY * machine.cores
    assert machine.labs_for(400)[-1] == 1
    machine.other_cores = 0
    assert machine.labs_for(900)[-1] >= 4


def test_servers_with_many_threads_do_not_shrink_the_budget_of_a_machine_that_is_merely_full() -> None:
    machine = Model(System(2, 0.8, 60, threads=8), starves_at=999)
    machine.labs_for(600)
    assert max(load.queue_per_core for load in machine.loads) > QUEUE_MAX
    assert machine.pool.budget_cores == pytest.approx(BUSY * machine.cores)


def test_an_overload_shrinks_the_budget_only_once_while_the_same_labs_keep_running() -> None:
    machine = Model(WAITING._replace(run_s=3600), starves_at=999)
    machine.labs_for(200)
    machine.other_cores = 4
    machine.labs_for(300)
    assert machine.pool.budget_cores == pytest.approx(OVERLOAD_FACTOR * BUSY * machine.cores)


def test_it_takes_more_than_twenty_good_runs_to_make_up_for_a_lost_one() -> None:
    pool = Model(QUICK).pool
    pool.finished(starved=True)
    budgets = []
    for _ in range(40):
        pool.finished(starved=False)
        budgets.append(pool.budget_cores)
    assert budgets[20] < budgets[-1] == pytest.approx(2 * BUSY)


def test_the_rerun_of_a_starved_run_gets_a_quieter_machine() -> None:
    machine = Model(QUICK._replace(run_s=3600))
    machine.labs_for(200)
    del machine.labs[1:]
    for _ in range(60):
        machine.step()
        assert not machine.pool.has_room(len(machine.labs), has_starved_rerun=True)
    assert machine.pool.has_room(len(machine.labs))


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
