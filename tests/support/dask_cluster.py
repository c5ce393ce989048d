"""A real Dask cluster on loopback."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.harness.simulator.sweep import DaskClusterGone, workers_of
from tests.support.paths import ROOT

DEADLINE_S = 120.0


class Cluster(NamedTuple):
    address: str
    scheduler: subprocess.Popen[bytes]
    workers: list[subprocess.Popen[bytes]]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A Dask scheduler and two workers of one thread, as processes of this machine."""
    file = tmp_path / "scheduler.json"
    dask = [sys.executable, "-m", "dask"]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, "cwd": ROOT}
    scheduler = subprocess.Popen(
        [*dask, "scheduler", "--host", "127.0.0.1", "--port", "0", "--no-dashboard", "--scheduler-file", str(file)],
        **quiet,  # type: ignore[call-overload]
    )
    workers = []
    try:
        _until(lambda: file.exists() and bool(file.read_text().strip()))
        for number in (1, 2):
            arguments = ["worker", "--scheduler-file", str(file), "--no-nanny", "--nthreads", "1", "--no-dashboard"]
            arguments += ["--host", "127.0.0.1", "--local-directory", str(tmp_path / f"worker{number}")]
            workers.append(subprocess.Popen([*dask, *arguments], **quiet))  # type: ignore[call-overload]
        address = json.loads(file.read_text())["address"]
        _until(lambda: _threads(address) == 2)
        yield Cluster(address, scheduler, workers)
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
    try:
        return workers_of(address)
    except DaskClusterGone:
        return 0
