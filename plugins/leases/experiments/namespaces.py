"""The hosts of an experiment, which are namespaces without any process of their own. It all needs root.

A host sees this machine's files as a lab host does: read-only, and without the temporary and home folders. What it
writes stays in memory, so nothing has to be removed, however the experiment ends.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import struct
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn

from onethrone.harness.hosts.provision import linux
from onethrone.harness.util.process import exit_codes

DIRECTORY = "/run/onethrone-experiment"
"""The run's folder on each host."""
ENVIRONMENT = {"PATH": linux.PATH, "USER": "root", "LOGNAME": "root"}
"""What a login to a lab host would set."""

_KINDS = {"net": "--net", "uts": "--uts", "ipc": "--ipc", "mnt": "--mount"}
"""The option of nsenter for each namespace of a host."""
_ALL_KINDS = linux.CLONE_NEWNET | linux.CLONE_NEWUTS | linux.CLONE_NEWIPC | linux.CLONE_NEWNS
_PRIVATE_FOLDERS = {
    **dict.fromkeys(("/tmp", "/var/tmp", "/dev/shm"), "1777"),
    **dict.fromkeys(("/run", "/home", "/var/log"), "755"),
    "/root": "700",
}
"""The mode of each folder that a host gets empty."""
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1


def leave_machine() -> None:
    """Moves this process into namespaces of its own, to which it can come back from those of a host.

    Its next child will be process 1 of a new PID namespace. Raises OSError.
    """
    linux.unshare(_ALL_KINDS | linux.CLONE_NEWPID, "network")
    linux.mount("none", "/", None, linux.MS_REC | linux.MS_PRIVATE)


def fork_init(task: Callable[[], int]) -> int:
    """Runs `task` as process 1 of a new PID namespace, with a /proc of its own, and returns its pid here.

    When the task or this process ends, the kernel kills all that the task has started. Only a process that
    `become_init` has started may call this, and only while it has no other threads.
    """
    own = os.open("/proc/self/ns/pid", os.O_RDONLY)
    linux.unshare(linux.CLONE_NEWPID, "pid")
    try:
        pid = os.fork()
        if pid == 0:
            become_init(task)
    finally:
        linux.setns(own)
        os.close(own)
    return pid


def become_init(task: Callable[[], int]) -> NoReturn:
    """Runs `task` in a forked child that is process 1 of its PID namespace, and exits with the result."""
    code = exit_codes.HARNESS_FAILED
    try:
        linux.die_with_parent()
        linux.unshare(linux.CLONE_NEWNS, "mount")
        linux.mount("proc", "/proc", "proc", linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC)
        code = task()
    except BaseException:  # noqa: BLE001 - the child must never return into its parent's code
        traceback.print_exc()
    finally:
        sys.stderr.flush()
        os._exit(code)


class NamespaceHost:
    """One host. Create it before the process has a second thread, and not in one of its own hosts.

    Args:
        name: Its hostname.
        names: The content of its /etc/hosts.
        folders: The folders of this machine that it sees, by where it sees them.
        install: Called inside the host, to write its files.
    """

    def __init__(self, name: str, names: str, folders: Mapping[str, Path], install: Callable[[], None]) -> None:
        self.name = name
        directory, self._outside = os.getcwd(), _open_namespaces()
        linux.unshare(_ALL_KINDS, "network")
        try:
            socket.sethostname(name)
            with socket.socket() as control:
                fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
            _mount_files(names, folders)
            install()
            self._inside = _open_namespaces()
        finally:
            for descriptor in self._outside.values():
                linux.setns(descriptor)
            os.chdir(directory)  # entering a mount namespace leads to its root
        self._network_id = os.fstat(self._inside["net"]).st_ino

    def socket(self) -> socket.socket:
        """Returns a new non-blocking TCP socket in the host's network."""
        linux.setns(self._inside["net"])
        try:
            return socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        finally:
            linux.setns(self._outside["net"])

    def spawn(
        self, argv: Sequence[str], directory: str, environment: Mapping[str, str], output: int, **credentials: Any
    ) -> subprocess.Popen[bytes]:
        """Starts a program on the host, in a session of its own. `credentials` may name its `user` and `group` IDs."""
        enter = [f"{option}=/proc/{os.getpid()}/fd/{self._inside[kind]}" for kind, option in _KINDS.items()]
        if credentials:
            enter += [f"--setuid={credentials['user']}", f"--setgid={credentials['group']}"]
        # nsenter runs as root and with this machine's files, so the program's variables must not apply to it.
        variables = [f"{name}={value}" for name, value in environment.items()]
        return subprocess.Popen(
            ["nsenter", *enter, "--", "env", f"--chdir={directory}", *variables, *argv],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=ENVIRONMENT,
            start_new_session=True,
            umask=0o022,
        )

    def pids(self) -> list[int]:
        """Returns the host's living processes, including any daemons."""
        return [pid for pid, network_id in _networks() if network_id == self._network_id]

    def signal(self, number: int, first: int | None = None) -> None:
        """Sends a signal to each process on the host, and to `first`, which may not have entered the host yet."""
        for pid in dict.fromkeys([*filter(None, [first]), *self.pids()]):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


def _networks() -> Iterator[tuple[int, int]]:
    """Yields the pid and the network namespace of each living process."""
    for name in os.listdir("/proc"):
        if name.isdigit():
            with contextlib.suppress(OSError):  # it has exited
                yield int(name), os.stat(f"/proc/{name}/ns/net").st_ino


def _open_namespaces() -> dict[str, int]:
    return {kind: os.open(f"/proc/self/ns/{kind}", os.O_RDONLY) for kind in _KINDS}


def _mount_files(names: str, folders: Mapping[str, Path]) -> None:
    """Makes this machine's files read-only, and mounts a host's own files over them."""
    # Opened first, because the empty folders may hide them.
    held = {target: os.open(source, os.O_PATH) for target, source in folders.items()}
    linux.set_read_only("/", read_only=True, recursive=True)
    linux.set_read_only("/proc", read_only=False, recursive=False)
    for folder, mode in _PRIVATE_FOLDERS.items():
        if os.path.isdir(folder):
            linux.mount("tmpfs", folder, "tmpfs", linux.MS_NOSUID | linux.MS_NODEV, f"mode={mode}")
    os.umask(0o022)
    for target, descriptor in held.items():
        os.makedirs(target)
        linux.mount(f"/proc/self/fd/{descriptor}", target, None, linux.MS_BIND)
        os.close(descriptor)
    os.makedirs(DIRECTORY)
    Path("/run/hosts").write_text(names, encoding="utf-8")
    if os.path.exists("/etc/hosts"):
        linux.mount("/run/hosts", "/etc/hosts", None, linux.MS_BIND)
