"""Pauses or kills one program of a server while its other programs keep running, such as Patroni but not PostgreSQL.

A program is all the server's processes with a given name. A process is named after its command, and an interpreter also
after its script or module:

    /usr/bin/python3 /usr/bin/patroni patroni.yml        python3, patroni
    postgres: checkpointer                               postgres

The rules:

1.  If the program restarts during the fault, it gets the same signal within SEARCH_S.
2.  No other fault resumes a paused program (`ServerProcess.halted`). Nor does `su` or `sudo`, which is paused with it.
3.  The signal comes from outside a container, so it also reaches the container's process 1.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from typing import Any, Callable

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess
from onethrone.nemesis.injector.triggers import Later

SEARCH_S = 0.2
"""Seconds between two searches for the program's processes."""
_INTERPRETER = re.compile(r"(python|pypy|perl|ruby|node)[0-9.]*|(ba|da)?sh")
_CODE_FOLLOWS = re.compile(r"-[a-zA-Z]*[ce]")
_RESUME_THEIR_CHILD = {"su", "sudo", "runuser"}


def names_of(pid: int) -> set[str]:
    """Returns the names by which a fault can select a process: its command, and its script if it is an interpreter.

    The set is empty if the process is gone.
    """
    try:
        with open("/proc/%d/comm" % pid, "rb") as comm, open("/proc/%d/cmdline" % pid, "rb") as cmdline:
            name, words = os.fsdecode(comm.read().strip()), os.fsdecode(cmdline.read()).split("\0")
    except OSError:
        return set()
    command = os.path.basename(words[0].partition(" ")[0]).rstrip(":")
    arguments = words[1:] if _INTERPRETER.fullmatch(command) else []
    first = next((word for word in arguments if not word.startswith("-") or _CODE_FOLLOWS.fullmatch(word)), "")
    script = "" if first.startswith("-") else os.path.basename(first)
    return {name, command, script, os.path.splitext(script)[0]} - {""}


class HeldProgram:
    """A fault that keeps sending signal `number` to the program named in `request["process"]`.

    `on_found` is called before new processes are signaled, and raises Refused to prevent that.
    """

    def __init__(
        self, server: ServerProcess, request: dict[str, Any], number: int, later: Later, on_found: Callable[[], None]
    ) -> None:
        self._server, self._number, self._later, self._on_found = server, number, later, on_found
        self._fault_id: str = request["fault"]
        self._name = str(request["process"])

    def start(self) -> Operation:
        """Signals the program, and returns its pids and states once each process is stopped or gone.

        Raises Refused if the server has no such program, or if the signal has no effect.
        """
        server, until = self._server, time.monotonic() + DEADLINES.scaled(5)
        if server.proc is not None and not self._processes():
            names = sorted({name for process in server.own_members() for name in names_of(process.pid)})
            raise Refused("the server has no process named %s; its processes are: %s" % (self._name, ", ".join(names)))
        server.halted[self._fault_id] = []
        pids = [process.pid for process in self._signal()]
        self._later(SEARCH_S, self._hold)
        while True:
            states = linux.states_of(pids)
            if set(states).isdisjoint("RS"):  # no thread is running or sleeping
                return {"pids": pids, "states": states}
            if time.monotonic() > until:
                raise Refused("%s is still running after the signal" % self._name)
            yield 0.001
            pids = [process.pid for process in server.halted.get(self._fault_id, ())]

    def _processes(self) -> list[linux.Identity]:
        """Returns the program's processes and any `su` or `sudo` above them, each after its parent."""
        members, found, parents = self._server.own_members(), [], set()
        for process in reversed(members):
            names = names_of(process.pid)
            if self._name in names or (process.pid in parents and names & _RESUME_THEIR_CHILD):
                found.append(process.identity)
                parents.add(process.parent)
        return found[::-1]

    def _signal(self) -> list[linux.Identity]:
        """Finds the program's processes, records them in the server's `halted`, signals and returns them."""
        found = self._processes()
        if found != self._server.halted[self._fault_id]:
            self._on_found()
        self._server.halted[self._fault_id] = found
        for process in found:
            linux.send(process, self._number)
        return found

    def _hold(self) -> None:
        """Signals the program again every SEARCH_S until the fault ends, to catch new processes."""
        if self._fault_id in self._server.halted:
            with contextlib.suppress(Refused):  # no watchdog would resume the new ones
                self._signal()
            self._later(SEARCH_S, self._hold)
