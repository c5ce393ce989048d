"""An undo succeeds only when the fault is gone, on every path: `undo`, `undo-all` and the watchdog.

The injector's operations run in this process, on real processes.  `tests/faults` covers each fault type.
"""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector import host_code, watchdog
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.network import resolver
from onethrone.nemesis.injector.network.dns_control import DnsControl
from onethrone.nemesis.injector.operations import HostOperations
from onethrone.nemesis.injector.server.processes import Operation
from onethrone.plugins.attach.injector import attached
from tests.support.injectors import wait_for

# Like Patroni: a supervisor with one child.
SERVER = """
import subprocess, time
print(subprocess.Popen(["sleep", "600"]).pid, flush=True)
time.sleep(600)
"""
# Like a debugger: SIGCONT does not resume a process that its tracer holds.  It lets go when its input ends.
TRACER = """
import ctypes, sys
PTRACE_ATTACH = 16
assert ctypes.CDLL(None).ptrace(PTRACE_ATTACH, int(sys.argv[1]), 0, 0) == 0
print(flush=True)
sys.stdin.read()
"""
LETS_ANYBODY_TRACE = "import ctypes; ctypes.CDLL(None).prctl(0x59616D61, ctypes.c_long(-1))\n"
"""PR_SET_PTRACER_ANY, for an ordinary user on a kernel with Yama."""


@pytest.fixture(autouse=True)
def host_code_of_attach(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_code, "in_archive", lambda: attached.HOST_CODE)


class Injector:
    """An injector that is attached to a server.  As in a real run, it has started a helper that follows the log."""

    def __init__(self, folder: Path) -> None:
        self.watchdog_state: dict[str, Any] = {}
        self._timers: list[tuple[float, Callable[[], None]]] = []
        self.host = Host(str(folder), lambda *_, **__: None, self._later, self.watchdog_state.update)
        self.operations = HostOperations(self.host)
        self._process = subprocess.Popen(
            [sys.executable, "-c", LETS_ANYBODY_TRACE + SERVER], stdout=subprocess.PIPE, start_new_session=True
        )
        assert self._process.stdout is not None
        with self._process.stdout:
            self.server, self.child = self._process.pid, int(self._process.stdout.readline())
        self.ask("start", server={"name": "log", "argv": ["sleep", "600"]})
        program = os.readlink(f"/proc/{self.server}/exe")
        self.ask("attach", server={"what": "theirs", "find": ["echo", str(self.server)], "program": program})

    def _later(self, delay_s: float, call: Callable[[], None]) -> None:
        self._timers.append((time.monotonic() + delay_s, call))

    def run_timers(self, *, all_of_them: bool = False) -> None:
        due = [timer for timer in self._timers if all_of_them or timer[0] <= time.monotonic()]
        self._timers = [timer for timer in self._timers if timer not in due]
        for _, call in due:
            call()

    def begin(self, do: str, **fields: Any) -> Operation:
        return self.operations.operation({"do": do, **fields})

    def ask(self, do: str, **fields: Any) -> dict[str, Any]:
        operation = self.begin(do, **fields)
        while True:
            try:
                time.sleep(next(operation))
            except StopIteration as stop:
                return dict(stop.value)
            self.run_timers()

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.server, signal.SIGKILL)
        self._process.wait()
        for server in self.host.servers.values():
            if not server.is_external:
                server.release()
        for descriptor in (self.host.state_files.fd, self.host.triggers.fd):
            if descriptor >= 0:
                os.close(descriptor)


@pytest.fixture
def injector(tmp_path: Path) -> Iterator[Injector]:
    with contextlib.closing(Injector(tmp_path)) as created:
        yield created


def is_stopped(pid: int) -> bool:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] in "Tt"


@contextlib.contextmanager
def held_by_a_debugger(pid: int) -> Iterator[None]:
    """Meanwhile the injector's deadlines are short, because they are certain to pass."""
    command = [sys.executable, "-c", TRACER, str(pid)]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tracer,
        pytest.MonkeyPatch.context() as patch,
    ):
        assert tracer.stdout is not None
        assert tracer.stdout.readline(), "the tracer has not attached"
        patch.setattr(DEADLINES, "slowness", 0.01)
        yield


@pytest.mark.parametrize("undo", ["undo", "undo-all"])
def test_one_program_of_an_attached_server_runs_again_after_its_pause(injector: Injector, undo: str) -> None:
    injector.ask("pause", fault="f1", process="sleep")
    assert (is_stopped(injector.server), is_stopped(injector.child)) == (False, True)
    injector.ask(undo, fault="f1")
    assert not is_stopped(injector.child)


@pytest.mark.parametrize(
    "fault", [{"do": "pause"}, {"do": "pause", "process": "sleep"}, {"do": "throttle", "percent": 1, "period_ms": 6e4}]
)
def test_a_process_that_outlives_its_attached_server_does_not_stay_stopped(
    injector: Injector, fault: dict[str, Any]
) -> None:
    """As when systemd kills Patroni while its PostgreSQL is paused."""
    injector.ask(fault="f1", **fault)
    os.kill(injector.server, signal.SIGKILL)
    os.waitid(os.P_PID, injector.server, os.WEXITED | os.WNOWAIT)
    injector.host.reap()
    injector.run_timers(all_of_them=True)
    with pytest.raises(Refused, match="no command to start it"):
        injector.ask("undo", fault="f1")
    assert not is_stopped(injector.child)


def test_a_pause_that_cannot_be_undone_stays_in_force_however_often_that_is_tried(injector: Injector) -> None:
    injector.ask("pause", fault="f1")
    with held_by_a_debugger(injector.server):
        for undo in ("undo", "undo-all", "undo-all", "undo"):
            with pytest.raises(Refused, match=f"process {injector.server} is still stopped"):
                injector.ask(undo, fault="f1")
            assert injector.operations.possibly_in_force() == ["f1"]
    assert injector.ask("undo-all") == {"faults": ["f1"]}
    assert not is_stopped(injector.server)


def test_the_watchdog_reports_an_attached_server_that_it_cannot_resume(injector: Injector) -> None:
    """`onethrone heal` runs the same code, and prints the same sentence."""
    injector.ask("pause", fault="f1")
    state = {"attached": injector.watchdog_state["attached"]}
    with held_by_a_debugger(injector.server):
        problems = watchdog.heal(state, 0.0)
    assert problems == [f"theirs is still paused (process {injector.server} is still stopped after SIGCONT)"]
    assert watchdog.heal(state, 0.0) == []
    assert (is_stopped(injector.server), is_stopped(injector.child)) == (False, False)


def test_a_kill_is_not_reported_as_undone_while_its_server_stays_down(injector: Injector) -> None:
    """A host that has lost its controller starts no server.  If the controller comes back, its undo does."""
    injector.ask("kill", fault="f1", name="log")
    injector.ask("pause", fault="f2")
    assert injector.ask("undo-all") == {"faults": ["f2"]}
    assert not is_stopped(injector.ask("undo", fault="f1")["pid"])


def test_an_undo_does_not_overtake_the_start_of_its_fault(injector: Injector) -> None:
    """A host that has stalled reads both requests at once.  The undo must not restart the old release."""
    old = injector.ask("start", server={"name": "ours", "argv": ["sleep", "601"]})["pid"]
    os.kill(old, signal.SIGSTOP)  # so that the upgrade has to wait for its exit
    wait_for(lambda: is_stopped(old), "the old release is stopped")
    release = {"server": {"name": "ours", "argv": ["sleep", "602"]}, "files": {}, "symlinks": {}, "marks": []}
    start = injector.begin("upgrade", fault="f1", name="ours", version="2", **release)
    undo = injector.begin("undo", fault="f1")
    next(start)
    os.kill(old, signal.SIGKILL)
    server = injector.host.servers["ours"]
    while server.proc is not None:
        time.sleep(0.002)
        server.reap()
    while (next(undo, None), next(start, None)) != (None, None):
        time.sleep(0.002)
    assert injector.operations.possibly_in_force() == []
    [pid] = server.pids()
    wait_for(lambda: "602" in Path(f"/proc/{pid}/cmdline").read_text(), "the new release runs")


def test_no_undo_of_a_dns_fault_succeeds_while_the_resolver_is_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DEADLINES, "slowness", 0.002)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind((resolver.ADDRESS, 0))
        names = DnsControl(str(tmp_path), silent.getsockname()[1])
        names.take_over_folder()
        records = {"names": {"db": ["n1"]}, "addresses": {"n1": "10.42.0.1"}}
        fault = {"hosts": ["n1"], "answer": "nxdomain"}
        for operation in (names.set_records(records), names.begin("f1", fault), names.undo("f1"), names.undo("f1")):
            with pytest.raises(Refused, match="is not responding"):
                list(map(time.sleep, operation))


def test_an_injector_without_the_plugin_does_not_forget_a_paused_server(
    injector: Injector, monkeypatch: pytest.MonkeyPatch
) -> None:
    injector.ask("pause", fault="f1")
    assert injector.watchdog_state.keys() - set(watchdog._OWN_KEYS) == {"attached"}
    monkeypatch.setattr(host_code, "in_archive", host_code.HostCode)
    [problem] = watchdog.heal({"attached": injector.watchdog_state["attached"]}, 0.0)
    assert "onethrone heal" in problem
