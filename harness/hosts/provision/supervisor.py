"""The process that runs a lab: it creates the hosts, watches them, and removes every trace of them at the end.

This module runs as a program (`python -m onethrone.harness.hosts.provision.supervisor serve ...`), inside a user
namespace where the caller is not root, and needs the standard library only.

    supervisor   outside of the lab's pid namespace; the only process that knows the hosts' pids on this machine
      sweeper      a shell in a session of its own, which waits for the supervisor's death
      init         pid 1 of the lab's pid namespace; owns the network namespace with the bridge
        n1           pid 1 of host n1: own net, mount, uts, ipc and pid namespaces; adopts orphans, and resolves names
        n2 ...

Why nothing is left behind, however a lab ends:

- Every process of the lab is in the pid namespace of its init (the hosts' are nested in it). When init dies, the
  kernel kills all of them before init can be reaped. With the last process of a namespace, its mounts, interfaces,
  rules and bridges are gone.
- The supervisor watches its creator (an ephemeral lab) by a pidfd. When the creator dies, even by SIGKILL, the
  supervisor kills the lab's init and removes the lab's directory.
- When the supervisor dies, the kernel kills the lab's init, and the sweeper removes the directory.
- Only a process can remove files, so they stay if the sweeper dies too, as when the machine loses power. A living lab
  holds a lock on its directory. The next lab removes the directories that nobody holds (`is_abandoned`).

What a host is made of: `lab_host`, `container_host`, `vm_host`.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import select
import shutil
import signal
import socket
import stat
import struct
import subprocess
import sys
import time
from typing import NoReturn, Protocol

from onethrone.harness.hosts.provision import container_host, lab_host, linux, vm_host


class HostFactory(Protocol):
    """A module that creates hosts of one type inside the lab's namespaces."""

    READY_DEADLINE_S: float
    """How long all hosts may take to come up."""

    def prepare(self, directory: str, image: str) -> None:
        """Set up what the lab's init needs before it creates hosts."""

    def make(self, directory: str, number: int, network: str, report: socket.socket, image: str) -> None:
        """Make host `n<number>`, and report that it is ready."""


FACTORIES: dict[str, HostFactory] = {"lab": lab_host, "containers": container_host, "vms": vm_host}
"""The host factory for each host type."""

FILES_DEADLINE_S = 30.0
"""How long the creator may take to write the hosts' files."""
INIT_EXIT_S = 5.0
LOCK_DEADLINE_S = 20.0
"""Maximum seconds to wait for a dying lab, or for another sweep, to release the directory."""

OWN_NAMES = (
    "hosts",
    "containers",
    "shared",
    "keys",
    "known_hosts",
    "names.json",
    "ssh_config.new",
    "ssh_config",
    "lab.log",
    "lab.json.new",
    "lab.json",
)
"""Everything that a lab writes into its directory, in the order of removal. The marker `lab.json` goes last."""

_SWEEPS_MAX = 100


def sweep(directory: str, lock: int) -> None:
    """Removes a lab's cgroups and files, and then its directory if that is empty.

    `lock` is an open descriptor of the directory. Files are removed through it, because by now the path may lead to
    another lab, or to a place that another user chose.
    """
    if not _contains(lock, "lab.json"):
        if not os.path.exists(directory):  # somebody deleted it
            _remove_cgroups(directory)
        return
    _remove_cgroups(directory)
    for name in OWN_NAMES:
        for _ in range(_SWEEPS_MAX):
            _remove_tree(name, lock)
            with contextlib.suppress(OSError):
                os.unlink(name, dir_fd=lock)
            if not _contains(lock, name):
                break
            # A child of a creator that was killed (ssh-keygen) may still be writing.
            time.sleep(0.02)
    with contextlib.suppress(OSError):
        os.rmdir(directory)


def _remove_tree(name: str, folder: int) -> None:
    """Recursively removes the folder `name` in the directory with the descriptor `folder`, ignoring errors."""
    try:
        shutil.rmtree(name, ignore_errors=True, dir_fd=folder)
    except RecursionError:  # a server can nest its folders more deeply than Python can follow
        subprocess.run(["rm", "-rf", f"/proc/self/fd/{folder}/{name}"], pass_fds=[folder], check=False)


def _remove_cgroups(directory: str) -> None:
    """Removes the cgroups of a lab's containers, retrying for a few seconds while their processes exit."""
    for _ in range(_SWEEPS_MAX):
        try:
            for cgroup in container_host.cgroups_of(directory):
                os.rmdir(cgroup)
            return
        except OSError:  # its last processes are still dying
            time.sleep(0.05)


def _contains(lock: int, name: str) -> bool:
    """Returns True if `name` exists in the directory with the descriptor `lock`."""
    return os.access(name, os.F_OK, dir_fd=lock)


def sweep_when_dead(directory: str) -> None:
    """Waits for the lab directory's lock, and removes the lab's files. Does nothing if a running lab keeps the lock."""
    with contextlib.suppress(OSError):
        sweep(directory, _lock(directory, LOCK_DEADLINE_S))


def is_abandoned(directory: str) -> bool:
    """Returns True if `directory` holds an ephemeral lab of this user that has died.

    We test the directory's lock rather than a PID, because a lock is visible from any namespace.
    """
    with contextlib.suppress(OSError, ValueError, AttributeError):
        if os.lstat(directory).st_uid == os.geteuid():
            with open(os.path.join(directory, "lab.json"), encoding="utf-8") as marker:
                if json.load(marker).get("ephemeral"):
                    os.close(_lock(directory, 0))
                    return True
    return False


def _lock(directory: str, within_s: float) -> int:
    """Locks a lab's directory, waiting up to `within_s`, and returns the descriptor that holds the lock.

    Raises OSError on a timeout, or if the directory belongs to another user or is world-writable.
    """
    lock, until = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW), time.monotonic() + within_s
    status = os.fstat(lock)
    if status.st_uid != os.geteuid() or status.st_mode & stat.S_IWOTH:  # an ssh_config there may run any command
        os.close(lock)
        raise PermissionError(f"{directory} is writable by another user")
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return lock
        except BlockingIOError:
            if time.monotonic() >= until:
                os.close(lock)
                raise
        time.sleep(0.01)


def _start_sweeper(directory: str, lifeline: int) -> subprocess.Popen[bytes]:
    """Starts a shell that removes the lab's files once the pipe `lifeline` closes, which means that we have died.

    Its arguments are in its environment, so it survives a `pkill -f` of python, onethrone or the supervisor.
    """
    return subprocess.Popen(
        ["sh", "-c", 'read -r _; exec "$PROGRAM" -P -s -S -m "$MODULE" sweep "$LAB"'],
        env=os.environ | {"PROGRAM": sys.executable, "MODULE": __spec__.name, "LAB": directory},
        stdin=lifeline,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )


# --- the lab's init ---------------------------------------------------------------------------------------------------


def _use_own_tcp_tables() -> None:
    """Gives each host that this process creates a small table of TCP connections of its own, on Linux 6.1 or later.

    Hosts otherwise share the machine's table, and each read of /proc/net/tcp scans all of it. With 262,144 buckets that
    takes 7 ms instead of 0.4 ms, which was most of the CPU time of an idle injector.
    """
    with contextlib.suppress(OSError), open("/proc/sys/net/ipv4/tcp_child_ehash_entries", "w") as setting:
        setting.write("8192")


def _run_init(
    directory: str, hosts: int, network: str, report: socket.socket, lifeline: int, factory: HostFactory, image: str
) -> NoReturn:
    """Runs as the lab's process 1: creates the bridge and all hosts, and then waits until the supervisor exits.

    Success or failure is sent on `report`. `lifeline` is a pipe that closes when the supervisor exits.
    """
    try:
        linux.die_with_parent()
        linux.unshare(linux.CLONE_NEWNET | linux.CLONE_NEWNS | linux.CLONE_NEWIPC, "network")
        linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)
        _use_own_tcp_tables()
        factory.prepare(directory, image)
        linux.ip(["link set lo up", "link add br0 type bridge", "link set br0 up"])
        children = []
        for number in range(1, hosts + 1):
            process = os.fork()
            if process == 0:
                os.close(lifeline)
                try:
                    factory.make(directory, number, network, report, image)
                    os._exit(0)
                except BaseException as error:  # noqa: BLE001 - a process of its own: it reports its failure, and exits
                    report.send(f"failed n{number}: {error}".encode())
                    os._exit(1)
            children.append(process)
        for process in children:
            os.waitpid(process, 0)
        linux.ip([f"link set n{number} master br0 up" for number in range(1, hosts + 1)])
        report.send(b"bridged")
    except container_host.NoEngine as error:
        report.send(f"no-engine {error}".encode())
    except BaseException as error:  # noqa: BLE001 - reported to the supervisor, which ends the lab
        report.send(f"failed {error}".encode())
    report.close()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    # Nothing is ever written to this pipe: it ends when the supervisor does.
    os.read(lifeline, 1)
    os._exit(1)


# --- the supervisor ---------------------------------------------------------------------------------------------------


class _Failed(Exception):
    """The lab could not be started. The message says why."""


def _wait_for_hosts(reports: socket.socket, hosts: int, deadline_s: float, stop_events: select.poll) -> dict[str, int]:
    """Waits until all hosts are ready and bridged, and returns the PID on this machine of each host's first process.

    Raises `_Failed` on a failure, a timeout or a stop event, and NoEngine if no container engine works.
    """
    pids: dict[str, int] = {}
    bridged = False
    stop_events.register(reports, select.POLLIN)
    until = time.monotonic() + deadline_s
    while len(pids) < hosts or not bridged:
        for descriptor, _ in stop_events.poll(max(0.0, until - time.monotonic()) * 1000):
            if descriptor != reports.fileno():
                raise _Failed("the lab was stopped while it was starting")
        if time.monotonic() > until:
            raise _Failed(f"only {len(pids)} of {hosts} hosts were ready after {deadline_s:.0f} s")
        try:
            data, ancillary, _, _ = reports.recvmsg(1 << 16, socket.CMSG_SPACE(12), socket.MSG_DONTWAIT)
        except BlockingIOError:
            continue
        kind, _, text = data.decode().partition(" ")
        if kind == "ready":
            pids[text] = struct.unpack("iii", ancillary[0][2][:12])[0]
        elif kind == "bridged":
            bridged = True
        elif kind == "no-engine":
            raise container_host.NoEngine(text)
        else:
            raise _Failed(text or "the hosts exited while they were being created")
    stop_events.unregister(reports)
    return pids


def _create_directory(directory: str, marker: dict[str, object]) -> int:
    """Creates the lab's directory, or uses an empty one, and returns the descriptor that holds its lock.

    This also writes `marker` to lab.json, and redirects standard error to lab.log.
    """
    with contextlib.suppress(FileExistsError):
        os.mkdir(directory, 0o755)
    if os.listdir(directory):
        raise _Failed(f"{directory} is not empty")
    lock = _lock(directory, LOCK_DEADLINE_S)
    _write_marker(directory, marker)
    log = os.open(os.path.join(directory, "lab.log"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(log, 2)
    os.close(log)
    return lock


def _write_marker(directory: str, facts: dict[str, object]) -> None:
    """Atomically writes `facts` to lab.json, the file that marks a directory as a lab."""
    path = os.path.join(directory, "lab.json")
    with open(path + ".new", "w", encoding="utf-8") as file:
        json.dump(facts, file)
    os.rename(path + ".new", path)


def _report(out: int, **facts: object) -> None:
    """Sends `facts` as a JSON line to the lab's creator, through the descriptor `out`."""
    # The creator may be gone, which its pidfd will show.
    with contextlib.suppress(BrokenPipeError):
        os.write(out, json.dumps(facts).encode() + b"\n")


def _quote_log(directory: str) -> str:
    """Returns the last line of lab.log in parentheses, to append to an error message, or "" if there is none.

    The creator cannot read the log itself, because it is removed with the lab.
    """
    try:
        with open(os.path.join(directory, "lab.log"), encoding="utf-8", errors="replace") as log:
            lines = log.read().strip().splitlines()
    except OSError:
        return ""
    return f" ({lines[-1]})" if lines else ""


def _wait_for_files(stop_events: select.poll) -> None:
    """Wait until the creator has written the hosts' files, which it reports in a line on standard input."""
    stop_events.register(0, select.POLLIN)
    ready = [descriptor for descriptor, _ in stop_events.poll(FILES_DEADLINE_S * 1000)]
    if ready != [0] or os.read(0, 16) != b"go\n":
        raise _Failed("the lab was stopped while it was starting")
    stop_events.unregister(0)


def _detach_from_creator() -> None:
    """Redirects standard input and output to /dev/null, so that the hosts do not inherit the creator's pipes."""
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 0)
    os.dup2(null, 1)
    os.close(null)


def _kill_init(init: int) -> None:
    """Kills the lab's init, and with it every process in the lab, and waits up to `INIT_EXIT_S` for it to exit.

    Init exits only after all other processes have been reaped. A login's sshd is reaped by a shell outside the lab, or
    else by the machine's process 1, which in a container may never reap. Hence the timeout. Any remaining processes are
    zombies that hold no resources.
    """
    os.kill(init, signal.SIGKILL)
    until = time.monotonic() + INIT_EXIT_S
    while os.waitpid(init, os.WNOHANG)[0] == 0 and time.monotonic() < until:
        time.sleep(0.002)


def _wake_on_signals() -> tuple[int, int]:
    """Returns the read and write ends of a pipe that becomes readable on SIGTERM, SIGINT or SIGHUP."""
    terminated, wake = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
    signal.set_wakeup_fd(wake)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    return terminated, wake


def serve(directory: str, hosts: int, network: str, creator: int, scheme: str, image: str) -> int:
    """Creates a lab, keeps it running until it is stopped, cleans up, and returns the exit status.

    `creator` is the PID of the process whose exit ends the lab, or 0 for a lab that runs until SIGTERM. `image` is the
    image folder, or "".

    The supervisor starts watching before there is anything to clean up. It creates the directory itself, reports
    `watching` on standard output, waits for the line `go` (the creator has written the files), creates the hosts, and
    reports their PIDs.
    """
    stop_events = select.poll()
    if creator:
        stop_events.register(linux.pidfd_open(creator), select.POLLIN)
        # If the creator is no longer our parent, it has exited, and its PID may belong to another process.
        if os.getppid() != creator:
            return 1
    terminated, wake = _wake_on_signals()
    stop_events.register(terminated, select.POLLIN)
    os.chdir("/")
    out = os.dup(1)
    marker: dict[str, object] = {"supervisor": os.getpid(), "ephemeral": creator != 0}
    try:
        lock = _create_directory(directory, marker)
    except (_Failed, OSError) as error:
        _report(out, error=str(error), taken=True)
        return 1

    lifeline_read, lifeline_write = os.pipe2(os.O_CLOEXEC)
    init, sweeper = 0, _start_sweeper(directory, lifeline_read)
    try:
        _report(out, watching=os.getpid())
        _wait_for_files(stop_events)
        _detach_from_creator()

        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        linux.unshare(linux.CLONE_NEWPID, "pid")
        init = os.fork()
        if init == 0:
            for descriptor in (lifeline_write, out, terminated, wake):
                os.close(descriptor)
            ours.close()
            signal.set_wakeup_fd(-1)
            _run_init(directory, hosts, network, theirs, lifeline_read, FACTORIES[scheme], image)
        theirs.close()
        os.close(lifeline_read)
        stop_events.register(linux.pidfd_open(init), select.POLLIN)
        pids = _wait_for_hosts(ours, hosts, FACTORIES[scheme].READY_DEADLINE_S, stop_events)
        ours.close()
        _write_marker(directory, marker | {"creator": creator, "network": network, "hosts": pids, "scheme": scheme})
        _report(out, hosts=pids)
        os.close(out)
        stop_events.poll()
    except (_Failed, OSError) as error:
        _report(out, error=f"{error}{_quote_log(directory)}", no_engine=isinstance(error, container_host.NoEngine))
        return 1
    finally:
        if init > 0:
            _kill_init(init)
        sweep(directory, lock)
        sweeper.kill()
        sweeper.wait(LOCK_DEADLINE_S)
    return 0


if __name__ == "__main__":
    if sys.argv[1] == "sweep":
        sweep_when_dead(sys.argv[2])
        sys.exit(0)
    _, _, lab_directory, host_count, lab_network, creator_pid, *made_of = sys.argv
    sys.exit(serve(lab_directory, int(host_count), lab_network, int(creator_pid), *made_of))
