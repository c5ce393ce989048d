"""Processes: their state in /proc, and signals to them."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterable
from typing import NamedTuple

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused

COMMAND_S = 10.0
"""Maximum seconds that one command may take, while the injector answers nobody: far below `heal_after_s`."""
LISTINGS_MAX = 10
"""Maximum number of times that /proc is listed for one table of processes."""


class Identity(NamedTuple):
    """A process, told apart from a later one with the same number by its start time (clock ticks since boot)."""

    pid: int
    started: int


class Process(NamedTuple):
    """A process as /proc showed it.  A zombie still `lives` while threads other than its first one do."""

    pid: int
    started: int
    parent: int
    session: int
    state: str
    lives: bool

    @property
    def identity(self) -> Identity:
        return Identity(self.pid, self.started)


def _stat(path: str) -> list[str] | None:
    try:
        with open(path, encoding="utf-8", errors="replace") as stream:
            return stream.read().rsplit(")", 1)[1].split()
    except (OSError, IndexError):
        return None


def read_process(pid: int) -> Process:
    """Raises ProcessLookupError."""
    fields = _stat("/proc/%d/stat" % pid)
    if fields is None:
        raise ProcessLookupError(pid)
    state, threads = fields[0], int(fields[17])
    return Process(pid, int(fields[19]), int(fields[1]), int(fields[3]), state, state not in "ZX" or threads > 1)


def processes() -> dict[int, Process]:
    """All processes, by number.  Lists /proc until nothing is new, or one that forks and exits would slip through."""
    table: dict[int, Process] = {}
    listed: set[str] = set()
    for _ in range(LISTINGS_MAX):
        fresh = [name for name in os.listdir("/proc") if name.isdigit() and name not in listed]
        if not fresh:
            break
        listed.update(fresh)
        for pid in map(int, fresh):
            with contextlib.suppress(ProcessLookupError):
                table[pid] = read_process(pid)
    return table


def identity(pid: int) -> Identity | None:
    """None if there is no such process, or only its zombie."""
    try:
        process = read_process(pid)
    except ProcessLookupError:
        return None
    return process.identity if process.lives else None


def alive(proc: Identity) -> bool:
    return identity(proc.pid) == proc


def zombie_status(proc: Identity) -> int | None:
    """The wait status of a dead process that its parent has not reaped.  It reads as 0 if we may not see it."""
    fields = _stat("/proc/%d/stat" % proc.pid)
    return int(fields[49]) if fields and int(fields[19]) == proc.started else None


def thread_ids(pid: int) -> list[int]:
    """The ids of a process's threads; none if it is gone."""
    try:
        return [int(name) for name in os.listdir("/proc/%d/task" % pid)]
    except OSError:
        return []


def thread_states(pid: int) -> dict[int, str]:
    """The state letter of each thread: T is stopped, and t is stopped while it is traced."""
    states = {}
    for thread in thread_ids(pid):
        fields = _stat("/proc/%d/task/%d/stat" % (pid, thread))
        if fields is not None:
            states[thread] = fields[0]
    return states


def states_of(pids: Iterable[int]) -> list[str]:
    """The state letters among the threads of these processes, with T for both kinds of stop."""
    return sorted({state.upper() for pid in pids for state in thread_states(pid).values()})


def send(proc: Identity, number: int) -> None:
    """Send a signal to this process alone, unless it is gone.  The caller verifies its effect."""
    if alive(proc):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(proc.pid, number)


def signal_group(proc: Identity, number: int) -> bool:
    """Send a signal to the process and its group; False if it is gone."""
    if not alive(proc):
        return False
    try:
        os.killpg(proc.pid, number)
    except ProcessLookupError:
        return False
    return True


def program(pid: int) -> str | None:
    """The file that the process runs; None if there is no such process."""
    try:
        return os.readlink("/proc/%d/exe" % pid)
    except OSError:
        return None


def kill_one(proc: Identity, deadline_s: float = 5.0) -> None:
    """SIGKILL to this process alone, and wait until it is gone, at most `deadline_s`."""
    until = time.monotonic() + deadline_s
    while alive(proc) and time.monotonic() < until:
        send(proc, signal.SIGKILL)
        time.sleep(0.002)


def program_name(pid: int) -> str:
    """What to call the process in a message."""
    return os.path.basename(program(pid) or "process %d" % pid)


def cpu_ticks(pid: int, thread: int) -> int:
    """The CPU time of a thread, in clock ticks; 0 if it is gone."""
    return sum(map(int, (_stat("/proc/%d/task/%d/stat" % (pid, thread)) or [])[11:13]))


def total_cpu_ticks(pid: int) -> int:
    """The CPU time of a process and of the children that it has reaped, in clock ticks; 0 if it is gone."""
    return sum(map(int, (_stat("/proc/%d/stat" % pid) or [])[11:15]))


def run(*command: str, deadline_s: float | None = None) -> str:
    """The output of a command.  Raises Refused with its output if it fails."""
    environment = dict(os.environ, PATH=os.environ.get("PATH", "") + ":/usr/sbin:/sbin", LC_ALL="C")
    try:
        result = subprocess.run(
            command,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=deadline_s or DEADLINES.blocking(COMMAND_S),
            check=False,
            env=environment,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Refused("cannot run %s: %s" % (command[0], error)) from None
    output = result.stdout.decode("utf-8", "replace").strip()
    if result.returncode != 0:
        raise Refused(output or "%s failed" % command[0])
    return output
