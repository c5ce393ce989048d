"""Whether a system file gets as hard a test as a plug-in: the same etcd, run both ways with the same seed.

The two runs go side by side, so that a busy machine slows both alike, and only their ratios are checked. In 0.5, the
file got 30 % of the plug-in's operations, and the times of its states had three to six times the error.
"""

from __future__ import annotations

import statistics
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.checker.history import read
from tests.support.processes import ONETHRONE

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(300)]

SYSTEM_FILE = Path(__file__).parent / "etcd_file" / "etcd-file.toml"


class RunIntensity(NamedTuple):
    """The successful client operations of a run, and the median error in the times of its servers' states."""

    writes: int
    operations: int
    state_error_ms: float


def measure(system: str, folder: Path) -> RunIntensity:
    command = [*ONETHRONE, "run", "--system", system, "--hosts", "lab:3", "--seed", "1", "--results", str(folder)]
    command += ["--time-limit", "30s", "--faults", "kill,pause,partition"]
    finished = subprocess.run(command, check=False, capture_output=True, text=True)
    assert finished.returncode in (0, 2), finished.stdout + finished.stderr
    ops = list(read(folder / "latest" / "history.jsonl"))
    succeeded = [op.f for op in ops if op.type == "ok" and isinstance(op.process, int)]
    error_ns = statistics.median((op.latest - op.earliest) / 2 for op in ops if op.f == "state")
    return RunIntensity(succeeded.count("create"), len(succeeded), round(error_ns / 1e6, 1))


def test_a_system_file_gets_nearly_as_many_operations_and_as_precise_times(tmp_path: Path) -> None:
    with ThreadPoolExecutor() as pool:
        plug_in, file = pool.map(measure, ["etcd", str(SYSTEM_FILE)], [tmp_path / "plug-in", tmp_path / "file"])
    print(f"\nplug-in: {plug_in}\nfile:    {file}\nratio of operations: {file.operations / plug_in.operations:.2f}")
    # The seed fixes the faults, but not how long each election takes.
    assert file.writes >= 0.7 * plug_in.writes
    assert file.operations >= 0.7 * plug_in.operations
    assert file.state_error_ms <= 2 * plug_in.state_error_ms
