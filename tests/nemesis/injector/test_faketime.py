"""What the injector reads of libfaketime in a process's memory."""

from __future__ import annotations

import mmap
import os
import struct
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector import faketime
from onethrone.nemesis.injector.faketime import SECOND, FakeClock, library_start


def test_the_librarys_start_is_not_known_before_the_library_has_written_it(tmp_path: Path) -> None:
    """Its memory is there, and zero, a moment earlier; a clock skewed from 1970 on would lead by years."""
    file = tmp_path / "faketime_shm_1"
    file.write_bytes(bytes(mmap.PAGESIZE))
    assert library_start(os.getpid()) is None
    with file.open("r+b") as stream, mmap.mmap(stream.fileno(), 0) as memory:
        assert library_start(os.getpid()) is None
        memory[:32] = struct.pack("<QQqq", 7, 0, 1_700_000_000, 250)
        assert library_start(os.getpid()) == 1_700_000_000 * SECOND + 250


def test_a_probe_whose_server_is_gone_leaves_no_shared_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The library then makes its own in the probe, which is killed and cannot remove it."""
    exited = subprocess.Popen(["true"])
    exited.wait(60)
    probes: list[int] = []

    class Popen(subprocess.Popen[bytes]):
        def __init__(self, *args: Any, **how: Any) -> None:
            super().__init__(*args, **how)
            probes.append(self.pid)

    monkeypatch.setattr(faketime.subprocess, "Popen", Popen)  # type: ignore[attr-defined]

    def leftovers() -> list[str]:
        own = tuple(f"faketime_{kind}_{pid}" for kind in ("shm", "sem") for pid in probes)
        return [name for name in os.listdir("/dev/shm") if own and name.endswith(own)]

    seen = False
    for wait_s in faketime.probe(FakeClock(str(tmp_path / "clock"), "monotonic"), exited.pid, 0.05):
        time.sleep(wait_s)
        seen = seen or bool(leftovers())
    assert seen, "the library made none, so this shows nothing"
    assert leftovers() == []


def test_a_clock_that_an_injector_of_version_0_2_left_is_healed(tmp_path: Path) -> None:
    file = tmp_path / "clock"
    left = {"path": str(file), "bend": [time.time_ns(), 0, 2.0], "start": 0, "level": 0, "mode": "wall"}
    faketime.heal(left)
    assert file.exists()
