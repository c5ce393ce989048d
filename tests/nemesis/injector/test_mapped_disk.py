"""A small disk for a server's data that can be slow or fail; `make vms` has the kernel do it."""

from __future__ import annotations

import contextlib
import subprocess
from pathlib import Path

import pytest

from onethrone.nemesis.injector.actions import DiskFaultAction
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.mapped_disk import MappedDisk, remove


def test_a_disk_is_as_slow_as_all_faults_in_force_make_it_and_fails_while_one_lets_it_fail() -> None:
    disk = MappedDisk("/data")
    assert disk.targets() == [["linear"], ["linear"]]
    disk.delays = {"f1": 100, "f2": 50}
    disk.failing = {"f3"}
    assert disk.targets() == [["delay", "150"], ["flakey", "0", "1", "1", "error_writes"]]
    del disk.delays["f1"]
    disk.failing.clear()
    assert disk.targets() == [["delay", "50"], ["linear"]]


def test_nothing_is_left_of_a_disk_however_far_its_making_came(tmp_path: Path) -> None:
    disk = MappedDisk(str(tmp_path / "data"))
    with contextlib.suppress(Refused):  # few machines have device-mapper, and root's rights
        disk.mount()
    remove(disk.location)
    assert list(tmp_path.iterdir()) == [tmp_path / "data"]
    assert not (tmp_path / "data").is_mount()
    loops = subprocess.run(["losetup", "--list"], capture_output=True, text=True, check=False).stdout
    assert str(tmp_path) not in loops


def test_the_hosts_own_disk_is_never_made_slow(tmp_path: Path) -> None:
    host = Host(str(tmp_path), lambda *_, **__: None, lambda *_: None, lambda _: None)
    with pytest.raises(Refused, match="the host's own disk"):
        next(DiskFaultAction(host).apply({"fault": "f1", "delay_ms": 100}))
