"""Helps a script in a system file find its server's process. Needs only the standard library of Python 3.9.

A script runs on the same host as its server, whether Onethrone started the server, started its container, or attached
to it. The script can read ports and passwords from the server's process, so no secret has to leave the host.

    from onethrone import on_host

    server = on_host.find("thingd")
    port = int(server.option("--port", "7000"))
    client = thing.connect(server.address(port), port, password=server.secret("THING_PASSWORD"))

The host may run other instances of the same program, and a test client must never write to those. So `find` considers
only processes that the run started, or that listen on a port of the attached server. On Kubernetes, it never
looks beyond the server's pod.

Paths are resolved the way the server sees them. Symlinks never lead out of its container.
"""

from __future__ import annotations

import contextlib
import glob
import json
import os
import re
import socket
import struct
from collections.abc import Iterator
from functools import cached_property

__all__ = ["NotRunning", "Process", "find", "find_all", "init_output"]

_FILE_BYTES_MAX = 1 << 20
_LINKS_MAX = 40
_LISTEN = "0A"


class NotRunning(ConnectionRefusedError):
    """The server is not running on this host, so the request was certainly not sent."""


class Process:
    """A process on this host. If it has exited or belongs to another user, unreadable values are empty.

    Args:
        pid: The process ID on the host.
    """

    def __init__(self, pid: int) -> None:
        self.pid = pid

    @cached_property
    def argv(self) -> list[str]:
        """The process's command line."""
        return _text(f"/proc/{self.pid}/cmdline").rstrip("\0").split("\0")

    @property
    def command(self) -> list[str]:
        """The command that started the container, or `argv` without one. Some servers overwrite `argv` with a title."""
        return list(_container(self.pid).get("args", self.argv))

    @cached_property
    def env(self) -> dict[str, str]:
        """The environment variables, including the container's, because some servers overwrite their own."""
        entries = [*_container(self.pid).get("env", ()), *_text(f"/proc/{self.pid}/environ").split("\0")]
        return dict(entry.split("=", 1) for entry in entries if "=" in entry)

    @property
    def ports(self) -> list[int]:
        """The TCP ports on which the process listens, in ascending order."""
        return sorted({port for _, port in self._listeners})

    def address(self, port: int) -> str:
        """Find the IP address at which the process accepts connections.

        Args:
            port: A port on which it listens.

        Returns:
            The loopback address if the process listens there, otherwise the address that it is bound to.
        """
        bound = [address for address, own in self._listeners if own == port]
        return "127.0.0.1" if not bound or {*bound} & {"127.0.0.1", "0.0.0.0", "::"} else bound[0]

    def option(self, name: str, default: str = "") -> str:
        """Look up a command-line option, written as `--port 1` or `--port=1`.

        Args:
            name: The option, including its dashes.
            default: The value to return if the option is absent.

        Returns:
            The option's last value.
        """
        return [default, *self.options(name)][-1]

    def options(self, name: str) -> list[str]:
        """Look up a command-line option that may be repeated.

        Args:
            name: The option, including its dashes.

        Returns:
            All values of the option.
        """
        return re.findall(f"\0{re.escape(name)}[=\0]([^\0]*)", "\0".join(self.argv))

    def secret(self, *names: str) -> str:
        """Look up a password in the process's environment.

        Args:
            names: The variables to try, in order. If `NAME` is empty, the file that `NAME_FILE` points to is read.

        Returns:
            The first nonempty value, or "".
        """
        values = (self.env.get(name) or self.read(self.env.get(f"{name}_FILE", "")).strip() for name in names)
        return next(filter(None, values), "")

    def read(self, path: str) -> str:
        """Read a regular file.

        Args:
            path: The path as the process sees it.

        Returns:
            The first megabyte of the file, or "" if it cannot be read.
        """
        real = self.path(path)
        return _text(real) if os.path.isfile(real) else ""

    def read_all(self, path: str, *suffixes: str) -> str:
        """Read a file, or all matching files in a folder.

        Args:
            path: The path as the process sees it.
            suffixes: For a folder, read only the files whose names end in one of these.

        Returns:
            The contents of the files, concatenated.
        """
        names = sorted(next(os.walk(self.path(path)), ("", [], []))[2]) if path else []
        return self.read(path) + "\n".join(self.read(f"{path}/{name}") for name in names if name.endswith(suffixes))

    def path(self, path: str) -> str:
        """Translate a path in the process's file system to a path on the host. Symlinks stay inside its container.

        Args:
            path: The path as the process sees it.

        Returns:
            A path that your script can open.
        """
        root, links = f"/proc/{self.pid}/root", 0
        pending = os.path.join(_link(f"/proc/{self.pid}/cwd"), path).split("/")[::-1]
        done: list[str] = []
        while pending:
            name = pending.pop()
            if name in ("", ".", ".."):
                done = done[:-1] if name == ".." else done
            elif not (target := _link(os.path.join(root, *done, name))):
                done.append(name)
            elif (links := links + 1) > _LINKS_MAX:
                return ""
            else:
                done = [] if target.startswith("/") else done
                pending += target.split("/")[::-1]
        return os.path.join(root, *done)

    @cached_property
    def _listeners(self) -> list[tuple[str, int]]:
        """The address and port of each TCP socket on which the process listens."""
        folder, sockets = f"/proc/{self.pid}", set()
        with contextlib.suppress(OSError):
            sockets = {_link(f"{folder}/fd/{name}") for name in os.listdir(f"{folder}/fd")}
        rows = [line.split() for table in ("tcp", "tcp6") for line in _text(f"{folder}/net/{table}").splitlines()]
        return [_endpoint(row[1]) for row in rows if row[3:4] == [_LISTEN] and f"socket:[{row[9]}]" in sockets]

    def _runs(self, programs: tuple[str, ...]) -> bool:
        """Returns True if the process runs one of the named programs, based on its name and its command line.

        A Python script matches by the script's name, and a server that overwrote its command line by the first word.
        """
        words = [os.path.basename(word.partition(" ")[0]) for word in self.argv[:2]]
        names = {_text(f"/proc/{self.pid}/comm").strip(), *words[: 2 if words[0].startswith("python") else 1]}
        return not names.isdisjoint(programs)


def find(*programs: str, anywhere: bool = False) -> Process:
    """Find the process of this host's server.

    Args:
        programs: Program names without a folder, such as "redis-server".
        anywhere: Consider every process on the host, including those that do not belong to the run.

    Returns:
        The first result of `find_all`.

    Raises:
        NotRunning: There is no such process.
    """
    for process in find_all(*programs, anywhere=anywhere):
        return process
    raise NotRunning(f"{programs[0]} is not running")


def find_all(*programs: str, anywhere: bool = False) -> list[Process]:
    """Find all processes of this host's server that run one of the given programs.

    Args:
        programs: Program names without a folder, such as "redis-server".
        anywhere: Consider every process on the host, including those that do not belong to the run.

    Returns:
        The processes, oldest first, except that those listening on a port come before the others.
    """
    parents = dict(_parents())
    processes = [process for process in map(Process, parents) if process._runs(programs)]
    if "ONETHRONE_POD" in os.environ:  # we see all processes of the node, where other pods use the same ports
        processes = [one for one in processes if _link(f"/proc/{one.pid}/ns/net") == _link("/proc/self/ns/net")]
    ports, first = os.environ.get("ONETHRONE_PORTS"), _run_file("server.pid")
    if ports and not anywhere:
        processes = [process for process in processes if {*map(int, ports.split())} & {*process.ports}]
    elif first and ports is None and not anywhere:
        processes = [process for process in processes if _descends(process.pid, int(first), parents)]
    return sorted(processes, key=lambda process: not process.ports)


def init_output() -> str:
    """Read the output of the system file's `init` command, such as a token.

    Returns:
        The output. It is empty until `init` has run, or if the cluster formed without it.
    """
    path = _run_path("data/init.out")
    if os.path.islink(path):
        return ""
    return Process(os.getpid()).read(path)


def _parents() -> Iterator[tuple[int, int]]:
    """Returns the PID and the parent PID of each living process, the oldest first."""
    stats = {int(name): _text(f"/proc/{name}/stat").rpartition(")")[2].split() for name in _pids()}
    # After the program's name, field 0 is the state, field 1 the parent, and field 19 the start time.
    living = {pid: fields for pid, fields in stats.items() if fields and fields[0] != "Z"}
    return ((pid, int(living[pid][1])) for pid in sorted(living, key=lambda pid: (int(living[pid][19]), pid)))


def _pids() -> Iterator[str]:
    """Returns the PIDs of all processes, as strings."""
    return filter(str.isdigit, os.listdir("/proc"))


def _descends(pid: int, ancestor: int, parents: dict[int, int]) -> bool:
    """Returns True if the process is `ancestor` or one of its descendants. `parents` maps PIDs to parent PIDs."""
    while pid in parents and pid != ancestor:
        pid = parents[pid]
    return pid == ancestor


def _endpoint(text: str) -> tuple[str, int]:
    """Parses an address and port from /proc/net/tcp: hexadecimal, with the address in native-endian words."""
    address, _, port = text.partition(":")
    packed = b"".join(struct.pack("=I", int(word, 16)) for word in re.findall(".{8}", address))
    family = socket.AF_INET if len(packed) == 4 else socket.AF_INET6
    return socket.inet_ntop(family, packed).removeprefix("::ffff:"), int(port, 16)


def _container(pid: int) -> dict[str, list[str]]:
    """Returns the `process` section (args, env) of the OCI config of a process's container, or {} without one."""
    config = _containerd_config(pid) if "ONETHRONE_POD" in os.environ else _run_file("container/config.json")
    return dict(json.loads(config or "{}").get("process", {}))


def _containerd_config(pid: int) -> str:
    """Returns the OCI config of the container in which a pod's process runs, or "" if it cannot be found.

    The parent of a container's first process is containerd's shim, which runs next to the folders of all containers.
    """
    parents = dict(_parents())
    while pid in parents and _link(f"/proc/{parents[pid]}/ns/mnt") == _link(f"/proc/{pid}/ns/mnt"):
        pid = parents[pid]
    for path in glob.glob(f"/proc/{parents.get(pid)}/cwd/../*/init.pid"):
        if _text(path).strip() == str(pid):
            return _text(os.path.join(os.path.dirname(path), "config.json"))
    return ""


def _run_path(name: str) -> str:
    """Returns the path of a file in the run's folder on this host."""
    return os.path.join(os.environ.get("ONETHRONE_RUN", "/nonexistent"), name)


def _run_file(name: str) -> str:
    """Returns the text of a file in the run's folder on this host, or "" if it cannot be read."""
    return _text(_run_path(name))


def _text(path: str) -> str:
    """Returns the first megabyte of a file as text, or "" if it cannot be read."""
    with contextlib.suppress(OSError), open(path, "rb") as file:
        return file.read(_FILE_BYTES_MAX).decode(errors="replace")
    return ""


def _link(path: str) -> str:
    """Returns the target of a symlink, or "" if the path is not a readable symlink."""
    with contextlib.suppress(OSError):
        return os.readlink(path)
    return ""
