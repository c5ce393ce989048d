"""The compiled simulator side by side: with version 0.2, in an installed copy, and on Dask's workers."""

from __future__ import annotations

import subprocess
import sys
import time
import zipfile
from collections.abc import Iterable
from pathlib import Path

import pytest

from onethrone.harness.simulator.sweep import Sweep, SweepSpec
from tests.support.paths import ROOT
from tools.side_by_side import compare

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(1800)]

BASELINE = "da7cbdc"
"""The last commit that rewrote its sources for the compiler, and had C code of its own."""

WORKERS = 2
SEEDS = 800


def test_plain_mypyc_has_most_of_the_speed_of_the_tuned_build() -> None:
    baseline = ROOT / "build" / BASELINE
    baseline.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(["git", "archive", BASELINE], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "x"], input=archive, cwd=baseline, check=True)
    subprocess.run([sys.executable, "-m", "harness.simulator.compiled"], cwd=baseline, check=True)
    assert compare(baseline, ROOT) >= 0.7


def test_an_installed_copy_is_as_fast_as_the_checkout(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path], cwd=ROOT, check=True)
    [wheel] = tmp_path.glob("*.whl")
    site_packages = tmp_path / "site-packages"
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site_packages)
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "compile"]
    subprocess.run(command, cwd=site_packages, check=True)
    assert compare(ROOT, site_packages) >= 0.8


def seconds_for(seeds: Iterable[int], scheduler: str) -> tuple[float, float]:
    """The wall time of a sweep, and the CPU time that its workers spent on seeds."""
    started_at = time.monotonic()
    tally = Sweep(SweepSpec(), seeds, jobs=WORKERS, scheduler=scheduler).run()
    assert tally.valid is True
    return time.monotonic() - started_at, tally.core_s


def test_two_dask_workers_are_as_fast_as_two_processes() -> None:
    from distributed import LocalCluster

    options = {"n_workers": WORKERS, "threads_per_worker": 1, "host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
    with LocalCluster(**options) as cluster:  # type: ignore[no-untyped-call]
        address = cluster.scheduler_address
        rounds = [seconds_for(range(SEEDS), scheduler) for scheduler in ("", address, address, "")]
    print(f"\nwall and CPU seconds of processes, Dask, Dask, processes: {rounds}")
    by_wall, by_cpu = ((first + last) / (second + third) for first, second, third, last in zip(*rounds, strict=True))
    print(f"Dask has {by_wall:.2f} of the speed by wall time, and {by_cpu:.2f} by the workers' CPU time")
    assert min(by_wall, by_cpu) >= 0.8
