"""A server that somebody else runs is hit by faults, and always given back: to a run, and by an injector that dies."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble as Servers
from onethrone.harness.systems.interface import Node
from onethrone.plugins.attach import system as attached
from onethrone.plugins.attach.system import RunningServer
from tests.support.injectors import DIRECTORY, RUNNING, Ensemble, ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SERVER = """
cat > /run/theirs.sh <<'END'
#!/bin/sh
# A shell that waits for its child is the server, as with many scripts.
echo $$ > /run/theirs.pid
sleep 1000
END
chmod +x /run/theirs.sh
"""
START = ["sh", "-c", "setsid /run/theirs.sh > /dev/null 2>&1 &"]


@pytest.fixture(scope="module")
def host() -> Iterator[Ensemble]:
    with ensemble(1) as created:
        created.sh("n1", SERVER)
        yield created


def pid_of(host: Ensemble) -> int:
    """Of the server, when it runs."""

    def running() -> int:
        pid = host.sh("n1", "cat /run/theirs.pid 2>/dev/null || true")
        return int(pid) if pid and host.state("n1", int(pid)) in RUNNING and child_of(host, int(pid)) else 0

    actual: int = wait_for(running, "the server runs")
    return actual


def child_of(host: Ensemble, pid: int) -> int:
    return int(host.sh("n1", f"pgrep -P {pid} || echo 0"))


@pytest.fixture
def server(host: Ensemble) -> Iterator[int]:
    """A server that runs, and that the injector is attached to."""
    host.sh("n1", f"{START[2]}")
    pid = pid_of(host)
    assert host.ask("n1", "attach", server=definition(host, pid)) == {"pid": pid}
    yield pid
    host.sh("n1", "pkill -f theirs.s[h]; pkill -x sleep; rm -f /run/theirs.pid")


def definition(host: Ensemble, pid: int, **more: Any) -> dict[str, Any]:
    program = host.sh("n1", f"readlink /proc/{pid}/exe")
    return {"what": "theirs", "find": ["cat", "/run/theirs.pid"], "start": START, "program": program, **more}


def test_a_server_that_a_fault_ended_is_started_again_when_the_last_fault_is_over(host: Ensemble, server: int) -> None:
    assert host.ask("n1", "kill", fault="f1")["gone"]
    host.ask("n1", "kill", fault="f2")
    host.ask("n1", "undo", fault="f1")
    assert host.state("n1", server) == ""
    again = host.ask("n1", "undo", fault="f2")["pid"]
    assert again == pid_of(host) != server


def test_a_server_that_comes_back_by_itself_is_killed_again_while_it_has_to_be_down(
    host: Ensemble, server: int
) -> None:
    host.ask("n1", "kill", fault="f1")
    host.sh("n1", START[2])
    came = int(wait_for(lambda: host.sh("n1", f"grep -v ^{server}$ /run/theirs.pid || true"), "it came back"))
    wait_for(lambda: host.state("n1", came) == "", "it is killed again")
    host.ask("n1", "undo", fault="f1")
    assert pid_of(host) not in (server, came)


def test_a_server_that_somebody_starts_after_our_start_failed_is_not_killed_again(host: Ensemble, server: int) -> None:
    host.ask("n1", "attach", server=definition(host, server, start=["false"]))
    host.ask("n1", "kill", fault="f1")
    assert "failed to restart" in host.refused("n1", "undo", fault="f1")
    host.sh("n1", START[2])
    came = pid_of(host)
    wait_for(lambda: host.ask("n1", "status")["servers"]["server"]["pid"] == came, "the injector has found it")
    assert host.ask("n1", "undo", fault="f1")["pid"] == came


def test_a_pause_holds_every_process_of_the_server(host: Ensemble, server: int) -> None:
    child = child_of(host, server)
    host.ask("n1", "pause", fault="f1")
    assert [host.state("n1", pid) for pid in (server, child)] == ["T", "T"]
    host.ask("n1", "undo", fault="f1")
    assert all(host.state("n1", pid) in RUNNING for pid in (server, child))


def test_a_server_that_is_started_anew_while_it_is_paused_is_paused_again(host: Ensemble, server: int) -> None:
    """As by a watchdog."""
    host.ask("n1", "pause", fault="f1")
    host.sh("n1", f"pkill -9 -P {server}; kill -9 {server}; {START[2]}")
    came = int(wait_for(lambda: host.sh("n1", f"grep -v ^{server}$ /run/theirs.pid || true"), "it came back"))
    wait_for(lambda: host.state("n1", came) == "T", "it stands still")
    host.ask("n1", "undo", fault="f1")
    assert pid_of(host) == came


def test_a_server_that_nobody_can_start_again_is_not_killed(host: Ensemble, server: int) -> None:
    host.ask("n1", "attach", server=definition(host, server, start=None))
    assert "there is no command to restart it" in host.refused("n1", "kill", fault="f1")
    assert host.state("n1", server) in RUNNING


def test_another_program_under_the_number_in_a_pid_file_is_not_the_server(host: Ensemble, server: int) -> None:
    assert "theirs is not running" in host.refused("n1", "attach", server=definition(host, 1, program="/usr/bin/other"))


def test_a_warning_of_the_container_engine_does_not_hide_the_server(host: Ensemble, server: int) -> None:
    find = ["sh", "-c", "echo Emulate Docker CLI using podman. >&2; cat /run/theirs.pid"]
    assert host.ask("n1", "attach", server=definition(host, server, find=find)) == {"pid": server}


def test_the_end_of_a_run_leaves_the_server_and_takes_the_faults(host: Ensemble, server: int) -> None:
    host.ask("n1", "pause", fault="f1")
    host.ask("n1", "stop")
    assert pid_of(host) == server
    host.ask("n1", "undo", fault="f1")


def test_a_log_that_never_ends_takes_no_more_disk_than_it_may(host: Ensemble, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attached, "LOG_MAX", 1 << 20)
    paths = Servers({"n1": Node("n1", 1, "10.42.0.1", DIRECTORY)})
    argv = ["sh", "-c", "until [ -e /run/now ]; do sleep 0.1; done; exec yes"]
    endless = RunningServer("n1", "theirs", 2, ("yes",), frozenset(), str.encode, lambda *_: "", argv, list, {})
    configured = attached.ConfiguredServers(None, {"n1": 1}, {})
    system = attached.AttachedSystem(registry.create("zookeeper", None, paths), paths, {"n1": endless}, configured)
    command = system.server("n1").command
    host.ask("n1", "start", server={"name": "log", "argv": system.server("n1").argv, "stdout": command.output})
    host.sh("n1", "touch /run/now")
    result = wait_for(lambda: [e for e in host.seen.named("n1", "stopped") if e["server"] == "log"], "it is ended")
    assert result[0]["how"] == "signal"
    assert int(host.sh("n1", f"stat -c %s {command.output}")) == 1 << 20


def test_a_server_is_up_again_after_its_injector_was_killed_in_the_middle_of_a_fault(
    host: Ensemble, server: int
) -> None:
    """The watchdog starts it.  This test is the last one: there is no injector after it."""
    host.ask("n1", "kill", fault="f1")
    host.sh("n1", f"kill -9 $(cat {DIRECTORY}/pid)")
    assert pid_of(host) != server
