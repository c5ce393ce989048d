"""Processes: their state in /proc, and signals to them."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from typing import NamedTuple

from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused

COMMAND_S = 10.0
"""Maximum seconds that one command may take, while the injector answers nobody: far below `heal_after_s`."""


class Identity(NamedTuple):
    """A process, told apart from a later one with the same number by its start time (clock ticks since boot)."""

    pid: int
    started: int


def _stat(path: str) -> list[str] | None:
    try:
        with open(path, encoding="utf-8", errors="replace") as stream:
            return stream.read().rsplit(")", 1)[1].split()
    except (OSError, IndexError):
        return None


def identity(pid: int) -> Identity | None:
    """None if there is no such process, or only its zombie."""
    fields = _stat("/proc/%d/stat" % pid)
    if fields is None or fields[0] in "ZX":
        return None
    return Identity(pid, int(fields[19]))


def alive(proc: Identity) -> bool:
    return identity(proc.pid) == proc


def thread_states(pid: int) -> dict[int, str]:
    """The state letter of each thread: T is stopped."""
    try:
        threads = [int(name) for name in os.listdir("/proc/%d/task" % pid)]
    except OSError:
        return {}
    states = {}
    for thread in threads:
        fields = _stat("/proc/%d/task/%d/stat" % (pid, thread))
        if fields is not None:
            states[thread] = fields[0]
    return states


def stopped(pid: int) -> bool:
    """Whether every thread of the process is stopped."""
    states = thread_states(pid)
    return bool(states) and all(state == "T" for state in states.values())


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


def family(pid: int) -> list[int]:
    """The process and all that descend from it."""
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):
        fields = _stat("/proc/%s/stat" % name) if name.isdigit() else None
        if fields is not None:
            children.setdefault(int(fields[1]), []).append(int(name))
    pids = [pid]
    for parent in pids:
        pids += children.get(parent, [])
    return pids


def signal_family(proc: Identity, number: int) -> None:
    """Send a signal to the process and all that descend from it, unless it is gone."""
    for pid in family(proc.pid) if alive(proc) else []:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            continue


def kill_one(proc: Identity, deadline_s: float = 5.0) -> None:
    """SIGKILL to this process alone, and wait until it is gone, at most `deadline_s`."""
    until = time.monotonic() + deadline_s
    while alive(proc) and time.monotonic() < until:
        try:
            os.kill(proc.pid, signal.SIGKILL)
        except ProcessLookupError:
            return
        time.sleep(0.002)


def remove_shared_memory(pid: int) -> None:
    """Remove what libfaketime left of a killed process in /dev/shm."""
    for name in ("faketime_shm_%d" % pid, "sem.faketime_sem_%d" % pid):
        try:
            os.unlink("/dev/shm/" + name)
        except OSError:
            continue


def kill(proc: Identity, deadline_s: float = 5.0) -> bool:
    """SIGKILL to the group, and wait until the process is gone."""
    signal_group(proc, signal.SIGKILL)
    until = time.monotonic() + deadline_s
    while alive(proc) and time.monotonic() < until:
        time.sleep(0.002)
    remove_shared_memory(proc.pid)
    return not alive(proc)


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
        raise Refused("%s cannot be run: %s" % (command[0], error)) from None
    output = result.stdout.decode("utf-8", "replace").strip()
    if result.returncode != 0:
        raise Refused(output or "%s failed" % command[0])
    return output
