"""What the injector reports of an exit that nobody asked for, with real processes."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server import children, sockets
from onethrone.nemesis.injector.server.processes import LOG_MAX_BYTES, ServerProcess, check_definition
from tests.support.injectors import wait_for

DESIGNS = [
    {"status": 3, "line": "lost the quorum", "faults": ["partition"]},
    {"status": 134, "line": "", "faults": ["pause"]},
]


def run_until_exit(script: str, folder: Path) -> tuple[dict[str, Any], ServerProcess]:
    log, events = folder / "server.log", []
    log.write_text("panic: of an earlier process, which lost the quorum\n")
    definition = {"argv": ["sh", "-c", f"ulimit -c 0; {script}"], "stdout": str(log), "exits": DESIGNS}
    server = ServerProcess(str(folder), check_definition(definition), lambda _, **fields: events.append(fields))
    with contextlib.suppress(Refused):  # it may have exited at once
        list(server.start())

    def has_exited() -> bool:
        server.reap()
        return bool(events)

    wait_for(has_exited, "its exit")
    return events[0], server


@pytest.mark.parametrize(
    ("script", "permitted_by"),
    [
        ("echo I lost the quorum; exit 3", ["partition"]),
        ("echo I lost the quorum; exit 4", None),
        ("exit 3", None),
        ("kill -ABRT $$", ["pause"]),
    ],
)
def test_only_an_exit_by_design_is_followed_by_a_restart(
    script: str, permitted_by: list[str] | None, tmp_path: Path
) -> None:
    stopped, server = run_until_exit(script, tmp_path)
    assert (stopped.get("permitted_by"), server.restart_at is not None) == (permitted_by, bool(permitted_by))


def test_the_last_lines_begin_with_an_exception_and_not_with_its_stack(tmp_path: Path) -> None:
    script = r"printf 'java.io.IOException: gone\n\tat a.B.c(B.java:1)\n\t... 3 more\nERROR Exiting\n'; exit 1"
    assert run_until_exit(script, tmp_path)[0]["last_lines"][0] == "java.io.IOException: gone"


def test_the_last_lines_begin_with_the_panic_and_lack_our_own(tmp_path: Path) -> None:
    stopped, _ = run_until_exit("echo 'panic: nil map'; seq 100; echo 'onethrone> {}'; exit 2", tmp_path)
    assert stopped["last_lines"] == ["panic: nil map", "97", "98", "99", "100"]


CHILD = """
import os, socket, time
listener = {listens} and socket.create_server(("127.0.0.1", 0))
open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.01)
os.kill(os.getpid(), {number})
"""


@pytest.mark.parametrize(
    ("listens", "number", "parent_exits", "is_reported"),
    [(True, 6, False, True), (False, 6, False, False), (True, 15, False, False), (True, 6, True, False)],
)
def test_a_child_that_served_and_failed_is_reported_unless_the_server_exits_with_it(
    listens: bool, number: int, parent_exits: bool, is_reported: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The parent never reaps it, so every kernel has its status."""
    monkeypatch.setattr(children, "SCAN_S", 0)
    argv = ["sh", "-c", 'ulimit -c 0; "$0" -Sc "$1" & exec sleep 600', sys.executable]
    definition = {"argv": [*argv, CHILD.format(listens=listens, number=number)], "cwd": str(tmp_path)}
    events: dict[str, Any] = {}
    server = ServerProcess(str(tmp_path), check_definition(definition), lambda f, **own: events.update({f: own}))

    def has_exited() -> bool:
        server.reap()
        return "stopped" in events

    list(server.start())
    try:
        wait_for((tmp_path / "ready").exists, "the child's start")
        server.check_children()
        (tmp_path / "go").touch()
        wait_for(lambda: len(server.pids()) == 1, "the child's death")
        server.check_children()
        if parent_exits:
            server.tree.signal(15)
            wait_for(has_exited, "its exit")
    finally:
        list(server.end("kill"))
    assert events.get("child-exited", {}).get("code") == (number if is_reported else None)


@pytest.mark.parametrize(
    ("listens", "last_line", "is_reported"),
    [(False, "FATAL", False), (False, "panic: oh", True), (True, "FATAL", True)],
)
def test_the_exit_code_of_a_session_is_no_failure(
    listens: bool, last_line: str, is_reported: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(children, "SCAN_S", 0)
    session = "held = socket.create_server(('127.0.0.1', 0)); peer = socket.create_connection(held.getsockname())"
    child = CHILD.format(listens=listens, number=0) + f"print({last_line!r}); raise SystemExit(1)"
    parent = f"import os, socket, time; {session}; one = held.accept()\nif os.fork(): time.sleep(600)\nheld.close()"
    definition = {"argv": [sys.executable, "-Sc", parent + child], "cwd": str(tmp_path), "stdout": f"{tmp_path}/log"}
    events: list[str] = []
    server = ServerProcess(str(tmp_path), check_definition(definition), lambda f, **_: events.append(f))
    list(server.start())
    try:
        wait_for((tmp_path / "ready").exists, "the child's start")
        server.check_children()
        (tmp_path / "go").touch()
        wait_for(lambda: len(server.pids()) == 1, "the child's death")
        server.check_children()
    finally:
        list(server.end("kill"))
    assert ("child-exited" in events) == is_reported


def test_a_child_that_ends_during_the_scan_is_not_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A fork that writes a snapshot inherits the server's listener, and lives for milliseconds."""
    serving = sockets.serving

    def outlasting_the_child() -> object:
        inodes = serving()
        (tmp_path / "go").touch()
        wait_for((tmp_path / "reaped").exists, "the child's end")
        return inodes

    monkeypatch.setattr(children, "SCAN_S", 0)
    monkeypatch.setattr(sockets, "serving", outlasting_the_child)
    argv = ["sh", "-c", '"$0" -Sc "$1"; : >reaped; exec sleep 600', sys.executable]
    definition = {"argv": [*argv, CHILD.format(listens=True, number=0)], "cwd": str(tmp_path)}
    events: list[str] = []
    server = ServerProcess(str(tmp_path), check_definition(definition), lambda f, **_: events.append(f))
    list(server.start())
    try:
        wait_for((tmp_path / "ready").exists, "the child's start")
        server.check_children()
        assert (tmp_path / "reaped").exists()
        server.check_children()
    finally:
        list(server.end("kill"))
    assert "child-exited" not in events


def test_a_child_that_begins_to_listen_late_in_its_life_is_watched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(children, "SCAN_S", 0)
    waits = "import os, time\nwhile not os.path.exists('listen'):\n    time.sleep(0.01)"
    child = waits + CHILD.format(listens=True, number=9)
    definition = {"argv": ["sh", "-c", '"$0" -Sc "$1"; exec sleep 600', sys.executable, child], "cwd": str(tmp_path)}
    events: list[str] = []
    server = ServerProcess(str(tmp_path), check_definition(definition), lambda f, **_: events.append(f))
    list(server.start())
    try:
        wait_for(lambda: len(server.pids()) == 2, "the child's start")
        for _ in range(2 * children.YOUNG_SCANS):
            server.check_children()
        (tmp_path / "listen").touch()
        wait_for((tmp_path / "ready").exists, "the child's listener")
        for _ in range(children.OLD_EVERY_SCANS):
            server.check_children()
        (tmp_path / "go").touch()
        wait_for(lambda: len(server.pids()) == 1, "the child's death")
        server.check_children()
    finally:
        list(server.end("kill"))
    assert "child-exited" in events


@pytest.mark.parametrize(("size", "expected"), [(LOG_MAX_BYTES, []), (LOG_MAX_BYTES + 1, ["log-full", "stopped"])])
def test_a_server_is_killed_for_good_once_its_log_is_too_large(tmp_path: Path, size: int, expected: list[str]) -> None:
    log, events = tmp_path / "server.log", []
    definition = {"argv": ["sleep", "600"], "stdout": str(log), "restart": "always"}
    server = ServerProcess(str(tmp_path), check_definition(definition), lambda name, **_: events.append(name))
    list(server.start())
    os.truncate(log, size)

    def has_settled() -> bool:
        server.check_log_size()
        server.reap()
        return not server.requested_stop

    try:
        wait_for(has_settled, "no kill is under way")
        assert (events, server.should_run) == (expected, not expected)
    finally:
        server.release()
