"""Faults that change a server's data, on real files and processes (nemesis/injector/data_faults.py, data_files.py)."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector import watchdog
from onethrone.nemesis.injector.disk import data_files
from onethrone.nemesis.injector.errors import Indeterminate, Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.operations import HostOperations
from tests.support.injectors import wait_for

LOG = b"abcdefgh" * 100
IDLE = "exec sleep 600"
PICKY = f"test -f data/wal/log || exit 3; {IDLE}"


class Injector:
    """An injector's operations in this process, with a server whose data is in `run/data`."""

    def __init__(self, folder: Path) -> None:
        self.run, self.data = folder / "run", folder / "run" / "data"
        self.log = self.data / "wal" / "log"
        self.events: list[dict[str, Any]] = []
        self.watchdog_state: dict[str, Any] = {}
        self._timers: list[Callable[[], None]] = []
        (self.run / "injector").mkdir(parents=True)
        self.log.parent.mkdir(parents=True, mode=0o700)
        self.log.write_bytes(LOG)
        os.truncate(self.log, 64 << 20)
        (self.data / "myid").write_text("1")
        self.host = Host(
            str(self.run / "injector"),
            lambda event, **fields: self.events.append({"event": event, **fields}),
            lambda delay_s, call: self._timers.append(call),
            self.watchdog_state.update,
        )
        self._operations = HostOperations(self.host)

    def start(self, script: str = IDLE, path: str = "data") -> None:
        data = {"path": path, "installed": ["data/myid"], "seed": 1}
        self.ask("start", server={"argv": ["sh", "-c", script], "cwd": str(self.run), "data": data})

    def ask(self, do: str, **fields: Any) -> dict[str, Any]:
        operation = self._operations.operation({"do": do, **fields})
        while True:
            try:
                time.sleep(next(operation))
            except StopIteration as stop:
                return dict(stop.value)
            self.tick()

    def change(self, change: str, fault: str = "f1", **params: Any) -> dict[str, Any]:
        return self.ask("data", fault=fault, change=change, **params)

    def tick(self) -> bool:
        """Do what the daemon does between two requests.  Returns whether nothing runs in the background."""
        self.host.reap()
        timers, self._timers = self._timers, []
        for call in timers:
            call()
        return not self._timers

    def names(self) -> list[str]:
        return [event["event"] for event in self.events]

    def content(self) -> bytes:
        with self.log.open("rb") as file:
            return file.read(2 * len(LOG)).rstrip(b"\0")

    def runs(self) -> bool:
        return self.host.servers["server"].proc is not None

    def copies(self) -> list[str]:
        return sorted(path.name for path in Path(self.host.data_copies).glob("*"))


@pytest.fixture
def injector(tmp_path: Path) -> Iterator[Injector]:
    injector = Injector(tmp_path)
    yield injector
    for server in injector.host.servers.values():
        with contextlib.suppress(Refused):
            list(map(time.sleep, server.end("kill")))
    for descriptor in (injector.host.state_files.fd, injector.host.triggers.fd):
        if descriptor >= 0:
            os.close(descriptor)


def test_a_wiped_server_keeps_what_was_installed_and_stays_empty_once_it_has_rejoined(injector: Injector) -> None:
    injector.start()
    assert injector.change("wipe")["files"] == ["wal/log"]
    assert (injector.runs(), os.listdir(injector.data), injector.copies()) == (False, ["myid"], ["good"])
    assert injector.ask("undo", fault="f1")["on_probation"]
    injector.ask("keep-data", fault="f1")
    injector.ask("repair", fault="f1")
    assert (injector.runs(), os.listdir(injector.data), injector.copies()) == (True, ["myid"], [])


def test_a_server_that_refuses_its_data_gets_the_good_data_back(injector: Injector) -> None:
    injector.start(PICKY)
    injector.change("wipe")
    injector.ask("undo", fault="f1")
    wait_for(injector.tick, "the probation is over")
    assert injector.names() == ["stopped", "stopped", "repaired"]
    assert (injector.events[1]["code"], injector.events[2]["why"]) == (3, "exited")
    assert (injector.runs(), injector.content(), injector.copies()) == (True, LOG, [])
    assert (injector.log.stat().st_size, injector.log.parent.stat().st_mode & 0o777) == (64 << 20, 0o700)


@pytest.mark.parametrize(("serves", "good"), [(False, LOG), (True, LOG[:-10])])
def test_a_repair_puts_back_the_last_data_with_which_the_server_served(
    injector: Injector, serves: bool, good: bytes
) -> None:
    injector.start()
    injector.change("truncate", bytes=10)
    injector.ask("undo", fault="f1")
    injector.change("wipe", "f2", serves=serves)
    injector.ask("undo", fault="f2")
    injector.ask("repair", fault="f1")
    assert not injector.log.exists(), "the first probation is over"
    injector.ask("repair", fault="f2")
    assert (injector.content(), injector.runs(), injector.events[-1]["why"]) == (good, True, "absent")


def test_a_kill_during_a_probation_is_no_refusal_and_holds_the_server_down(injector: Injector) -> None:
    injector.start()
    injector.change("wipe")
    injector.ask("kill", fault="f2")
    assert injector.ask("undo", fault="f1")["held_down_by"] == ["f2"]
    injector.ask("undo", fault="f2")
    injector.ask("kill", fault="f3")
    injector.tick()
    assert "repaired" not in injector.names()


def test_a_restore_puts_back_the_copy_and_nothing_newer(injector: Injector) -> None:
    injector.start()
    with pytest.raises(Refused, match="no copy of the server's data from 0 s"):
        injector.change("restore")
    injector.ask("copy-data", at_s=[0])
    wait_for(injector.tick, "the copy is made")
    injector.log.write_bytes(b"newer")
    (injector.data / "snapshot").write_text("newer")
    evidence = injector.change("restore")
    assert (evidence["files"], evidence["consistent"]) == (["snapshot", "wal/log"], True)
    assert (injector.content(), sorted(os.listdir(injector.data))) == (LOG, ["myid", "wal"])


def test_a_copy_catches_up_with_a_server_that_writes(tmp_path: Path) -> None:
    (data := tmp_path / "data").mkdir()
    (data / "big").write_bytes(b"x" * data_files.CHUNK_BYTES)
    (data / "old").write_text("old")
    copying = data_files.DataDirectory(str(tmp_path), {"path": "data"}).copy_to(str(tmp_path / "copy"))
    next(copying)
    (data / "old").rename(data / "new")
    (data / "big").write_text("small")
    list(copying)
    assert {path.name: path.read_text() for path in (tmp_path / "copy").iterdir()} == {"big": "small", "new": "old"}


def test_a_copy_follows_no_link_that_a_running_server_swaps_with_a_folder(tmp_path: Path) -> None:
    data, victim, copy = tmp_path / "data", tmp_path / "victim", tmp_path / "copy"
    for folder in (data / "sub/reads", victim):
        folder.mkdir(parents=True)
        (folder / "file").write_text(folder.name)
    (data / "sub/big").write_bytes(b"x" * data_files.CHUNK_BYTES)
    (data / "link").symlink_to(victim)
    copying = data_files.DataDirectory(str(tmp_path), {"path": "data"}).copy_to(str(copy))
    next(copying)  # it has copied `link`, and listed `sub/reads/file`
    (data / "sub/reads").rename(tmp_path / "away")
    (data / "link").rename(data / "sub/reads")
    (data / "link").mkdir()
    (data / "link/planted").touch()
    list(copying)
    assert (os.listdir(victim), os.listdir(copy / "link")) == (["file"], ["planted"])


def test_a_copy_reads_through_no_link(tmp_path: Path) -> None:
    for name in ("data", "victim", "copy", "copy/folder"):
        (tmp_path / name).mkdir()
    (secret := tmp_path / "victim/file").touch()
    (tmp_path / "data/folder").symlink_to(secret.parent)  # it was a folder when it was listed
    list(data_files._copy(str(tmp_path / "data"), str(tmp_path / "copy"), {"folder/file": secret.stat()}))
    assert os.listdir(tmp_path / "copy/folder") == []


def test_corruption_lands_in_the_content_of_a_file_that_matters(injector: Injector) -> None:
    for name in ("next.tmp", "LOCK"):
        (injector.data / name).write_bytes(LOG * 100)
    injector.start()
    flip = injector.change("bitflip")
    differences = [(offset, LOG[offset] ^ byte) for offset, byte in enumerate(injector.content())]
    assert [pair for pair in differences if pair[1]] == [(flip["offset"], 1 << flip["bit"])]
    cut = injector.change("truncate", "f2")
    assert flip["file"] == cut["file"] == "wal/log"
    assert 0 < cut["cut_bytes"] == len(LOG) - injector.log.stat().st_size
    assert injector.change("bitflip", "f3", file="*.tmp", offset=-1, bit=0)["byte_after"] == ord("i")


@pytest.mark.parametrize(
    ("params", "error"),
    [({"file": "myid"}, "that matches 'myid'; files found: wal/log"), ({"offset": 800}, "has 800 bytes")],
)
def test_a_fault_that_would_hit_nothing_fails_before_the_kill(
    injector: Injector, params: dict[str, Any], error: str
) -> None:
    injector.start()
    with pytest.raises(Refused, match=error) as refusal:
        injector.change("bitflip", **params)
    assert (type(refusal.value), injector.events) == (Refused, [])


def test_too_much_data_leaves_the_fault_uncertain_and_the_data_alone(
    injector: Injector, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(data_files, "BYTES_MAX", 10)
    injector.start()
    with pytest.raises(Indeterminate, match="too much to copy"):
        injector.change("wipe")
    assert (injector.runs(), injector.content()) == (True, LOG)


def test_nothing_outside_the_data_directory_changes(injector: Injector, tmp_path: Path) -> None:
    (outside := tmp_path / "outside").mkdir()
    (outside / "precious").write_bytes(LOG)
    (injector.data / "folder").symlink_to(outside)
    (injector.data / "link").symlink_to(outside / "precious")
    (injector.data / "second-name").hardlink_to(outside / "precious")
    os.mkfifo(injector.data / "pipe")
    injector.start()
    for file in ("link", "second-name", "folder/precious", "../../outside/precious", "pipe"):
        with pytest.raises(Refused, match="no non-empty file"):
            injector.change("truncate", file=file)
    injector.change("wipe")
    injector.ask("undo-all")
    assert (outside / "precious").read_bytes() == LOG
    assert ((injector.data / "folder").readlink(), injector.content()) == (outside, LOG)


@pytest.mark.parametrize("path", ["../outside", "data/../../outside", "/tmp", ".", "", "link", "link/x", "injector"])
def test_only_a_directory_below_the_runs_folder_is_changed(injector: Injector, tmp_path: Path, path: str) -> None:
    (tmp_path / "outside" / "x").mkdir(parents=True)
    (injector.run / "link").symlink_to(tmp_path / "outside")
    injector.start(path=path)
    with pytest.raises(Refused, match=r"is outside|symbolic link|injector's own"):
        injector.change("bitflip", file="no-such-file")
    assert injector.events == []


def test_an_attached_server_is_refused(injector: Injector) -> None:
    injector.start()
    injector.host.servers["server"].is_external = True
    with pytest.raises(Refused, match="attached server"):
        injector.change("wipe")


def test_the_watchdog_deletes_the_copies(injector: Injector) -> None:
    injector.start()
    injector.change("wipe")
    assert watchdog.heal(injector.watchdog_state, 0.0) == []
    assert not os.path.exists(injector.host.data_copies)


def test_a_new_server_on_a_used_host_starts_empty_and_is_held_by_the_faults_of_the_old_one(injector: Injector) -> None:
    injector.start()
    injector.change("truncate", bytes=10)
    new = injector.host.servers["server"].definition | {"argv": ["sh", "-c", f"touch new; {IDLE}"]}
    injector.ask("stop")
    injector.ask("define", server=new, empty=True)
    assert (os.listdir(injector.data), injector.copies()) == (["myid"], [])
    assert injector.ask("start")["held_down_by"] == ["f1"]
    assert "on_probation" not in injector.ask("undo", fault="f1")
    wait_for((injector.run / "new").exists, "the new server runs")
    with pytest.raises(Refused, match="already running"):
        injector.ask("define", server=new, empty=True)


def test_the_end_of_a_fault_starts_no_server_that_is_only_defined(injector: Injector) -> None:
    injector.ask("define", server={"argv": ["sh", "-c", IDLE]})
    injector.ask("kill", fault="f1")
    injector.ask("undo", fault="f1")
    assert (injector.runs(), injector.content()) == (False, LOG)
