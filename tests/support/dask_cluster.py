"""A real Dask cluster on loopback."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.harness.simulator.sweep import WorkersGone
from tests.support.paths import ROOT

DEADLINE_S = 120.0


class Cluster(NamedTuple):
    address: str
    scheduler: subprocess.Popen[bytes]
    workers: list[subprocess.Popen[bytes]]
    folder: Path

    def add_worker(self, *, nanny: bool = False, **environment: str) -> None:
        """Start a worker of one thread, with a folder of its own for temporary files."""
        name = f"worker{len(self.workers) + 1}"
        (temporary := self.folder / name / "tmp").mkdir(parents=True)
        arguments = ["worker", self.address, "--name", name, "--nthreads", "1", "--no-dashboard", "--host", "127.0.0.1"]
        arguments += ["--nanny" if nanny else "--no-nanny", "--local-directory", str(temporary.parent)]
        self.workers.append(_dask(*arguments, TMPDIR=str(temporary), **environment))

    def scratch_folders(self, worker: str = "*") -> list[Path]:
        """Those that Onethrone has on the worker with this number."""
        return list(self.folder.glob(f"worker{worker}/tmp/onethrone-*"))


def _dask(*arguments: str, **environment: str) -> subprocess.Popen[bytes]:
    quiet = subprocess.DEVNULL
    command = [sys.executable, "-m", "dask", *arguments]
    return subprocess.Popen(command, stdout=quiet, stderr=quiet, cwd=ROOT, env=os.environ | environment)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A Dask scheduler and two workers of one thread, as processes of this machine."""
    file = tmp_path / "scheduler.json"
    scheduler = _dask(
        "scheduler", "--host", "127.0.0.1", "--port", "0", "--no-dashboard", "--scheduler-file", str(file)
    )
    workers: list[subprocess.Popen[bytes]] = []
    try:
        _until(lambda: file.exists() and bool(file.read_text().strip()))
        cluster = Cluster(json.loads(file.read_text())["address"], scheduler, workers, tmp_path)
        cluster.add_worker()
        cluster.add_worker()
        _until(lambda: _threads(cluster.address) == 2)
        yield cluster
    finally:
        for process in (*workers, scheduler):
            process.kill()
            process.wait(30)


def _until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def _threads(address: str) -> int:
    from onethrone.plugins.dask.cluster import workers_of  # the core's tests load this module too

    try:
        return workers_of(address)
    except WorkersGone:
        return 0
