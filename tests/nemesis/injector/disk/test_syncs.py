"""Syncs that are held or fail, as the server itself sees them, and what is left when one of our processes dies."""

from __future__ import annotations

import errno
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.harness.hosts.provision.power import control_processes
from onethrone.nemesis.injector import capabilities
from onethrone.nemesis.injector.disk import seccomp
from onethrone.nemesis.injector.disk.sync_supervisor import SYNCS
from tests.support.injectors import DEADLINE_S, DIRECTORY, Ensemble, assert_host_is_clean, ensemble, wait_for

OUT = f"{DIRECTORY}/out"
HANG_MS = 600_000
SUPERVISORS = "pgrep -f 'supervisor of sync[s]' || true"

# At each SIGUSR1, its first thread makes the calls that the file `calls` names, and prints "NAME ERRNO SECONDS".
SERVER = f"""
import ctypes, mmap, os, signal, threading, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
threading.Thread(target=lambda: time.sleep(60), daemon=True).start()
libc, long = ctypes.CDLL(None, use_errno=True), ctypes.c_long
fd = os.memfd_create("data")
os.write(fd, b"x")
page = ctypes.byref(ctypes.c_char.from_buffer(mmap.mmap(fd, 1)))
calls = dict(
    fsync=lambda: libc.fsync(fd),
    fdatasync=lambda: libc.fdatasync(fd),
    syncfs=lambda: libc.syncfs(fd),
    msync=lambda: libc.msync(page, long(1), 4),
    sync_file_range=lambda: libc.sync_file_range(fd, long(0), long(0), 7),
    msync_async=lambda: libc.msync(page, long(1), 1),
    start_writing=lambda: libc.sync_file_range(fd, long(0), long(0), 2),
    or_exit=lambda: libc.fsync(fd) and os._exit(3),
    open_dsync=lambda: os.open("/proc/self/fd/%d" % fd, os.O_WRONLY | os.O_DSYNC) < 0,
)
print("up 0 0")
while signal.sigwait([signal.SIGUSR1]):
    for name in open("{DIRECTORY}/calls").read().split():
        began = time.monotonic()
        print(name, ctypes.get_errno() if calls[name]() else 0, time.monotonic() - began)
"""


class Server:
    """The server above, with a supervisor of its syncs."""

    def __init__(self, hosts: Ensemble, **more: float) -> None:
        self.hosts = hosts
        hosts.sh("n1", f"rm -f {OUT}")
        self.pid = hosts.start("n1", SERVER, syncs={"wrap_at": 0}, **more)
        self.results("up")

    def send(self, *calls: str) -> None:
        self.hosts.sh("n1", f": > {OUT}; echo {' '.join(calls)} > {DIRECTORY}/calls; kill -USR1 {self.pid}")

    def results(self, *calls: str) -> dict[str, tuple[int, float]]:
        """The errno and the seconds of each call, once all have returned."""
        out = wait_for(lambda: (text := self.output()).count("\n") == len(calls) and text, f"{calls} return")
        return {name: (int(error), float(took_s)) for name, error, took_s in map(str.split, out.splitlines())}

    def output(self) -> str:
        return self.hosts.remotes["n1"].run(f"cat {OUT}", deadline_s=DEADLINE_S).stdout.decode()

    def call(self, *calls: str) -> dict[str, tuple[int, float]]:
        self.send(*calls)
        return self.results(*calls)

    def hang(self, fault: str = "hang") -> None:
        """Returns when its first thread waits in an fsync that the fault holds."""
        self.hosts.ask("n1", "syncs", fault=fault, delay_ms=HANG_MS)
        self.send("fsync")
        in_fsync = f"cut -d' ' -f1 /proc/{self.pid}/syscall"
        wait_for(lambda: self.hosts.sh("n1", in_fsync) in ("74", "82"), "it is in fsync")
        for do in ("syncs", "undo"):  # the supervisor has received the call before it answers twice
            self.hosts.ask("n1", do, fault="other", delay_ms=1)


@pytest.fixture
def server(one: Ensemble) -> Server:
    return Server(one)


@pytest.fixture
def doomed() -> Iterator[Server]:
    """A server on a host of its own, whose fsync hangs."""
    with ensemble(1, heal_after_s=5) as hosts:
        server = Server(hosts)
        server.hang()
        yield server


@pytest.mark.lab
@pytest.mark.members
def test_faults_hold_for_the_next_server_on_the_host(one: Ensemble, server: Server) -> None:
    one.ask("n1", "syncs", fault="f1", delay_ms=60)
    one.ask("n1", "stop", how="kill")
    one.ask("n1", "syncs", fault="f2", delay_ms=40)
    one.ask("n1", "power-off", fault="f3")
    one.sh("n1", f": > {OUT}")
    one.ask("n1", "start")
    server.pid = one.ask("n1", "undo", fault="f3")["pid"]
    server.results("up")
    assert server.call("fsync")["fsync"][1] >= 0.1
    assert [one.ask("n1", "undo", fault=fault)["syncs"] for fault in ("f1", "f2")] == [1, 1]


@pytest.mark.lab
def test_every_way_to_sync_is_held_for_the_sum_of_the_delays(one: Ensemble, server: Server) -> None:
    assert one.ask("n1", "syncs", fault="f1", delay_ms=60) == {"backend": "seccomp", "filters": 1}
    one.ask("n1", "syncs", fault="f2", delay_ms=40)
    results = server.call("fsync", "fdatasync", "syncfs", "msync", "sync_file_range")
    assert all(error == 0 and took_s >= 0.1 for error, took_s in results.values()), results
    evidence = one.ask("n1", "undo", fault="f1")
    assert evidence["syncs"] == 5
    assert 100 <= evidence["mean_ms"] <= evidence["longest_ms"] <= 1000 * max(s for _, s in results.values()) + 0.1


@pytest.mark.lab
def test_a_fault_that_affects_no_sync_says_so_and_names_what_it_cannot_trap(one: Ensemble, server: Server) -> None:
    one.ask("n1", "syncs", fault="f1", delay_ms=HANG_MS)
    server.call("msync_async", "start_writing", "open_dsync")
    assert one.ask("n1", "undo", fault="f1") == {"syncs": 0, "untrapped": ["O_DSYNC"]}


@pytest.mark.lab
def test_a_fault_also_holds_the_next_server_of_its_host(one: Ensemble, server: Server) -> None:
    for fault in ("f1", "f2"):
        one.ask("n1", "syncs", fault=fault, delay_ms=50)
    one.ask("n1", "stop", how="kill")
    one.sh("n1", f"rm {OUT}")
    server.pid = one.ask("n1", "start")["pid"]
    server.results("up")
    assert "syncs" not in one.ask("n1", "undo", fault="f2"), "a count of 0 would deny what the first server met"
    assert server.call("fsync")["fsync"][1] >= 0.05
    assert one.ask("n1", "undo", fault="f1")["syncs"] == 1


@pytest.mark.lab
def test_a_hang_outlasts_a_pause_and_ends_with_its_fault(one: Ensemble, server: Server) -> None:
    server.hang()
    assert "T" in one.ask("n1", "pause", fault="p1")["states"], "its other thread stands still"
    one.ask("n1", "undo", fault="p1")
    assert server.output() == ""
    evidence = one.ask("n1", "undo", fault="hang")
    error, took_s = server.results("fsync")["fsync"]
    assert (error, evidence["syncs"], "mean_ms" in evidence) == (0, 1, False)
    assert 0 < evidence["longest_ms"] <= 1000 * took_s + 0.1


@pytest.mark.lab
def test_a_frozen_host_stops_every_thread_of_a_traced_server(one: Ensemble, server: Server, tmp_path: Path) -> None:
    init = one.lab.pids["n1"]
    try:
        control_processes(init, tmp_path / "stopped", "freeze")
        threads = Path(f"/proc/{init}/root/proc/{server.pid}/task").glob("*/stat")
        assert [thread.read_text().split()[2] for thread in threads] == ["t", "t"]
    finally:
        control_processes(init, tmp_path / "stopped", "thaw")
    assert server.call("fsync")["fsync"][0] == 0


@pytest.mark.lab
def test_a_sync_fails_at_once_or_never(one: Ensemble, server: Server) -> None:
    server.hang()
    one.ask("n1", "syncs", fault="f1", fails=True)
    one.ask("n1", "undo", fault="hang")
    assert server.results("fsync")["fsync"][0] == 0
    one.ask("n1", "syncs", fault="f2", delay_ms=HANG_MS)
    assert server.call("fsync")["fsync"][0] == errno.EIO


@pytest.mark.lab
def test_a_throttle_stops_the_threads_beside_a_sync_that_hangs(one: Ensemble, server: Server) -> None:
    server.hang()
    assert one.ask("n1", "throttle", fault="t1", percent=1, period_ms=60_000)["states"] == ["D", "T"]


@pytest.mark.lab
def test_a_server_can_be_killed_in_a_hang_and_starts_into_it_again(one: Ensemble, server: Server) -> None:
    server.hang()
    assert one.ask("n1", "kill", fault="k1", how="kill")["gone"]
    server.pid = one.ask("n1", "undo", fault="k1")["pid"]
    server.results("up")
    server.hang("second")
    evidence = one.ask("n1", "undo", fault="hang")
    assert (evidence["syncs"], evidence["killed"]) == (2, 1)
    assert server.output() == ""
    one.ask("n1", "undo-all")
    assert server.results("fsync")["fsync"][0] == 0


@pytest.mark.lab
def test_a_server_that_exits_because_its_syncs_fail_is_started_again(one: Ensemble, server: Server) -> None:
    one.ask("n1", "syncs", fault="f1", fails=True)
    assert [error for error, _ in server.call("fsync", "msync", "msync_async").values()] == [errno.EIO, errno.EIO, 0]
    server.send("or_exit")
    wait_for(lambda: one.state("n1", server.pid) == "", "it exits")
    evidence = one.ask("n1", "undo", fault="f1")
    assert evidence["syncs"] == 3
    server.pid = evidence["pid"]
    server.results("up")
    assert server.call("fsync")["fsync"][0] == 0


@pytest.mark.lab
@pytest.mark.parametrize(("user", "no_new_privs"), [("root", 0), ("nobody", 1)])
def test_only_the_real_server_is_trapped_and_it_starts_as_it_would_without(
    one: Ensemble, user: str, no_new_privs: int
) -> None:
    show = "grep -E '^(Seccomp_filters|NoNewPrivs|SigIgn)' /proc/self/status | cut -f2 | xargs echo ${LC_CTYPE-unset}"
    ours = ["env", "-i", "setpriv", f"--reuid={user}", "sh", "-c", f'{show}; "$@"; sleep 60', "sh"]
    one.sh("n1", f"rm -f {OUT}")
    one.ask("n1", "start", server={"argv": [*ours, "sh", "-c", show], "stdout": OUT, "syncs": {"wrap_at": len(ours)}})
    lines = wait_for(lambda: len(lines := one.sh("n1", f"cat {OUT}").splitlines()) == 2 and lines, "both print")
    (locale, ignored, _, filters), inner = map(str.split, lines)
    assert inner == [locale, ignored, str(no_new_privs), str(int(filters) + 1)]


@pytest.mark.lab
def test_a_stranger_cannot_make_the_supervisor_exit(one: Ensemble, server: Server) -> None:
    door = one.sh("n1", "grep -o 'onethrone-syncs-.*' /proc/net/unix")
    send = f"import socket; socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'error', chr(0) + {door!r})"
    one.sh("n1", f'python3 -c "{send}"')
    assert server.call("fsync")["fsync"][0] == 0
    assert one.ask("n1", "syncs", fault="f1", delay_ms=1)["filters"] == 1


@pytest.mark.lab
def test_when_the_supervisor_dies_no_sync_fails_and_the_kill_is_ours(one: Ensemble, server: Server) -> None:
    server.hang()
    injector, stops = one.sh("n1", f"cat {DIRECTORY}/pid"), len(one.seen.named("n1", "stopped"))
    one.sh("n1", f"pid=$({SUPERVISORS}); kill -STOP {injector}; kill -9 $pid; sleep 0.3; kill -CONT {injector}")
    wait_for(lambda: one.seen.named("n1", "stopped")[stops:], "the server is killed")
    assert one.seen.named("n1", "syncs-failed")[-1]["code"] == -signal.SIGKILL
    assert one.seen.named("n1", "stopped")[-1]["asked"] == "kill"
    assert server.output() == "", "its fsync never returned"
    one.ask("n1", "undo", fault="hang")
    assert one.ask("n1", "status")["servers"]["server"]["pid"] is None


@pytest.mark.lab
def test_a_candidate_whose_supervisor_died_comes_back_with_a_new_one(one: Ensemble) -> None:
    server = Server(one, restart_s=0.01)
    one.sh("n1", f": > {OUT}; kill -9 $({SUPERVISORS})")
    server.results("up")
    server.pid = one.ask("n1", "status")["servers"]["server"]["pid"]
    assert server.call("fsync")["fsync"][0] == 0


@pytest.mark.lab
@pytest.mark.slow
@pytest.mark.parametrize("victim", ["injector", "controller"])
def test_when_we_die_the_hang_ends_and_nothing_is_left(doomed: Server, victim: str) -> None:
    hosts = doomed.hosts
    if victim == "injector":
        hosts.sh("n1", f"kill -9 $(cat {DIRECTORY}/pid)")
    hosts.injectors["n1"].close()
    assert doomed.results("fsync")["fsync"][0] == 0
    hosts.sh("n1", f"rm {DIRECTORY}/calls")
    assert_host_is_clean(hosts)
    wait_for(lambda: hosts.sh("n1", SUPERVISORS) == "", "the supervisor exits")


def test_a_host_whose_sandbox_has_a_listener_lacks_the_capability() -> None:
    assert capabilities.seccomp() is None
    name = f"test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as door:
        door.settimeout(DEADLINE_S)
        door.bind(f"\0{name}")
        argv = [*seccomp.wrapper(name, dict.fromkeys(SYNCS)), sys.executable, "-c", capabilities.SECCOMP]
        with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as process:
            door.sendto(b".", door.recvfrom(1, socket.MSG_PEEK)[1])  # the listener stays open in the socket
            _, reason = process.communicate(timeout=DEADLINE_S)
    assert reason == "the kernel rejects a seccomp filter with a listener: Device or resource busy\n"
