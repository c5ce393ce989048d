"""A server that runs already is found, or one sentence says why not, whatever its pid file or systemd says."""

from __future__ import annotations

import functools
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from onethrone.plugins.attach import find_server_on_host
from onethrone.plugins.attach.find_server_on_host import ServerNotFound, find

LISTENS = (
    "import socket, time; s = socket.create_server(('127.0.0.1', 0)); print(s.getsockname()[1], flush=True); "
    "time.sleep(600)"
)
UNIT = {
    "LoadState": "loaded",
    "ActiveState": "active",
    "SubState": "running",
    "NRestarts": "0",
    "CanStart": "yes",
    "RefuseManualStart": "no",
    "RefuseManualStop": "no",
    "Transient": "no",
}


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(find_server_on_host, "STEADY_S", 0.05)


@pytest.fixture
def server() -> Iterator[tuple[int, int]]:
    """A process below a shell, as many scripts start one: the shell's number, and the port of its child."""
    shell = subprocess.Popen(["sh", "-c", f'{sys.executable} -c "{LISTENS}"; true'], stdout=subprocess.PIPE, text=True)
    assert shell.stdout is not None
    port = int(shell.stdout.readline())
    yield shell.pid, port
    subprocess.run(["pkill", "-P", str(shell.pid)], check=False)
    shell.wait(60)


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str, str], None]:
    """Puts a program before any other of its name, which is this script."""
    monkeypatch.setattr(find_server_on_host, "PATH", f"{tmp_path}:{os.environ['PATH']}")

    def says(name: str, script: str) -> None:
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)

    return says


@pytest.fixture
def systemd(program: Callable[[str, str], None]) -> Callable[[str], None]:
    return functools.partial(program, "systemctl")


def shown(**changes: str) -> str:
    return "cat <<END\n" + "\n".join(f"{key}={value}" for key, value in {**UNIT, **changes}.items()) + "\nEND"


def why(**request: str) -> str:
    with pytest.raises(ServerNotFound) as refused:
        find(request)
    return str(refused.value)


def test_a_server_is_found_by_its_pid_file_with_the_ports_of_its_children(
    tmp_path: Path, server: tuple[int, int]
) -> None:
    pid, port = server
    (tmp_path / "pid").write_text(f"{pid}\n")
    (tmp_path / "log").touch()
    result = find({"pid_file": str(tmp_path / "pid"), "log": str(tmp_path / "log")})
    assert (result["pid"], result["listens"]) == (pid, [port])
    assert "no command to restart" in result["no_start"]


@pytest.mark.parametrize(
    ("content", "output"),
    [
        ("", "contains '', which is not a valid process ID"),
        ("1", "contains '1', which is not a valid process ID"),
        ("-1", "which is not a valid process ID"),
        ("rm -rf /", "which is not a valid process ID"),
        ("9" * 3000, "which is not running"),
        ("4194304", "refers to process 4194304, which is not running"),
    ],
)
def test_a_pid_file_that_lies_is_refused(tmp_path: Path, content: str, output: str) -> None:
    (tmp_path / "pid").write_text(content)
    assert output in why(pid_file=str(tmp_path / "pid"))


def test_a_pid_file_that_is_no_file_is_not_waited_for(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    assert "is not a file" in why(pid_file=str(tmp_path / "pipe"))
    assert "Is a directory" in why(pid_file=str(tmp_path))
    assert "No such file" in why(pid_file=str(tmp_path / "none"))


def test_a_unit_that_is_restarted_again_and_again_is_refused(systemd: Callable[[str], None]) -> None:
    systemd(shown(ActiveState="activating", SubState="auto-restart", MainPID="0", NRestarts="7"))
    assert why(unit="x.service") == (
        "x.service is not running: it is activating (auto-restart), and was restarted 7 times"
    )
    systemd(shown(MainPID="$$"))  # another process each time
    assert why(unit="x.service") == "x.service is unstable: it has just restarted"


def test_a_unit_that_is_not_there_and_a_systemd_that_hangs_are_named(
    systemd: Callable[[str], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    systemd(shown(LoadState="not-found", ActiveState="inactive", MainPID="0"))
    assert why(unit="x.service") == "systemd has no unit x.service (not-found)"
    monkeypatch.setattr(find_server_on_host, "DEADLINE_S", 0.2)
    systemd("exec sleep 60")
    began = time.monotonic()
    assert why(unit="x.service") == "cannot find x.service, because systemd does not respond"
    assert time.monotonic() - began < 30


def test_a_unit_that_cannot_be_started_again_is_known_before_it_is_killed(systemd: Callable[[str], None]) -> None:
    systemd(shown(MainPID=str(os.getpid()), Transient="yes"))
    assert find({"unit": "x.service"})["no_start"] == "x.service is a transient unit, which disappears when it stops"
    systemd(shown(MainPID=str(os.getpid()), RefuseManualStop="yes"))
    assert find({"unit": "x.service"})["no_start"] == "x.service does not allow manual starts or stops"


def test_a_container_is_asked_for_at_the_engine_that_has_it(program: Callable[[str, str], None]) -> None:
    program("docker", "exit 1")
    program("podman", f'[ "$4" = zk ] && echo {os.getpid()} false')
    result = find({"container": "zk"})
    assert (result["pid"], result["start"], result["no_start"]) == (os.getpid(), ["podman", "start", "zk"], "")
    assert why(container="other") == "neither docker nor podman has a container named other"
    program("podman", f"echo {os.getpid()} true")
    assert "removed when it stops (--rm)" in find({"container": "zk"})["no_start"]
    program("podman", "echo 0 false")
    assert why(container="zk") == "the container zk is not running"


def test_the_log_of_a_container_is_followed_through_its_restarts(
    program: Callable[[str, str], None], tmp_path: Path
) -> None:
    """An engine stops following when the container ends, and gives lines that it read at once the same time."""
    program("docker", "exit 1")
    program(
        "podman",
        f"""[ "$1" = logs ] || exec echo {os.getpid()} false
echo 2026-12-21T11:00:01Z first; echo 2026-12-21T11:00:01Z second
[ ! -e {tmp_path}/restarted ] || echo 2026-12-21T11:00:02Z third
touch {tmp_path}/restarted""",
    )
    engine, *argv = find({"container": "zk"})["log"]
    environment = {**os.environ, "PATH": find_server_on_host.PATH}
    with subprocess.Popen([engine, *argv], stdout=subprocess.PIPE, text=True, env=environment) as follows:
        try:
            assert follows.stdout is not None
            assert [follows.stdout.readline() for _ in range(3)] == ["first\n", "second\n", "third\n"]
        finally:
            follows.kill()


def test_a_process_does_not_listen_at_the_ports_of_others() -> None:
    with socket.create_server(("127.0.0.1", 0)) as ours:
        assert ours.getsockname()[1] in find_server_on_host.listening_ports(os.getpid())
        sleeps = subprocess.Popen(["sleep", "600"])
        try:
            assert find_server_on_host.listening_ports(sleeps.pid) == []
        finally:
            sleeps.kill()
            sleeps.wait()


def test_a_connection_that_closes_during_the_search_hides_no_port(monkeypatch: pytest.MonkeyPatch) -> None:
    listdir = os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: ["999999999", *listdir(path)])
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert listener.getsockname()[1] in find_server_on_host.listening_ports(os.getpid())
