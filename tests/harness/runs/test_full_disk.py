"""The controller's disk is full: what was seen is judged and said, and nothing stays on the hosts or half-written."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.harness import HarnessError
from onethrone.harness.common.progress import Progress
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.runs.run import judge
from tests.checker.story import good
from tests.support.processes import ONETHRONE

pytestmark = pytest.mark.lab


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Callable[[str], Path]]:
    """Mounts a small disk of that size."""
    mounted: list[Path] = []

    def mount(size: str) -> Path:
        location = tmp_path / "disk"
        location.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "none", location], check=True)
        mounted.append(location)
        return location

    yield mount
    for location in mounted:
        subprocess.run(["umount", "-l", location], check=True)


def fill(location: Path) -> None:
    with (location / "filling").open("wb", buffering=0) as file:
        try:
            while file.write(b"\0" * 4096):
                pass
        except OSError:
            pass


def run(results: Path) -> subprocess.CompletedProcess[str]:
    argv = ["run", "--hosts", "lab:3", "--time-limit", "40", "--results", str(results)]
    return subprocess.run([*ONETHRONE, *argv], capture_output=True, text=True, timeout=240, check=False)


def test_a_run_that_cannot_begin_is_refused_in_one_sentence_and_leaves_no_folder(disk: Callable[[str], Path]) -> None:
    results = disk("64k") / "results"
    (results / "onethrone").mkdir(parents=True)
    fill(results.parent)
    result = run(results)
    assert result.returncode in (254, 255)
    assert "No space left on device" in result.stderr
    assert "harness failed" not in result.stderr
    assert str(results) in result.stderr
    assert not list(results.glob("onethrone/*"))


@pytest.mark.slow
def test_a_run_whose_disk_fills_up_is_judged_by_what_was_recorded(disk: Callable[[str], Path]) -> None:
    results = disk("80k")
    result = run(results)
    assert result.returncode == 255, result
    assert "history.jsonl: the history cannot be written: No space left on device" in result.stderr
    assert "Unknown: " in result.stdout + result.stderr
    assert "OSError" not in result.stderr
    (folder,) = (path for path in (results / "onethrone").iterdir() if not path.is_symlink())
    assert sum(1 for _ in read(folder)) > 5
    assert not list(folder.glob("**/.*"))


def test_a_verdict_that_cannot_be_written_is_said_and_not_left_half_written(disk: Callable[[str], Path]) -> None:
    location = disk("1m")
    folder = RunFolder(location / "run", location)
    folder.path.mkdir()
    good().write(folder.history)
    fill(location)
    with pytest.raises(HarnessError) as raised:
        judge(folder, Progress(quiet=True))
    assert "No space left on device; it is: " in str(raised.value)
    assert os.listdir(folder.path) == ["history.jsonl"]
