"""Every process of a server: which they are, and signals to all of them.

The model.  A process can leave its parent, group, session, environment and user behind.  It cannot leave a
*subreaper*, which adopts every orphan below it.  So each start of a server has one, the *guardian*:

    injector
      guardian           no fault reaches it.  It outlives the injector, and exits when it has no children left
        first process    leads a session; its exit is the server's exit
          ...
        daemons

A *tree* is the first process, what it and the guardian have below them, and the sessions that these lead.  An
attached server has no guardian, so a daemon that had left both its parent and its session before we looked is not in
its tree.  The same holds where Python has no ctypes.

The rules:

1.  A fault reaches `ProcessTree.members`: the whole tree except our helpers.  The clean-up reaches the helpers, too.
2.  A *helper* has HELPER_MARK as its limit of file locks.  Linux ignores that limit, children inherit it, and everybody
    may read it.  What runs below a helper is spared with it, unless it is unmarked and in the first process's session,
    or in the server's container.
3.  The first process is always a member, so a wrapper of ours can mark itself to have its later children spared.
4.  A process is signalled only while it has the start time with which it was found.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Sequence
from typing import Any, NoReturn

from onethrone.nemesis.injector import container, linux

try:
    import ctypes
except ImportError:
    ctypes = None  # type: ignore[assignment]

Identities = Sequence[linux.Identity]

HELPER_MARK = 0x6F6E6574
"""The same as in `harness.systems.toml_system.commands_on_host`, which cannot import it."""
PR_SET_CHILD_SUBREAPER = 36
ROUNDS_MAX = 20
"""Maximum number of times that one signal looks for processes that were forked meanwhile."""

_GUARDIAN = """# onethrone guardian
import os, signal, sys
first, parent = map(int, sys.argv[1:])
while True:
    try:
        pid = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT).si_pid
        if pid == first:
            os.killpg(pid, signal.SIGKILL)
    except ChildProcessError:
        break
    except OSError:
        pass
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    try:
        if pid == first:
            first = 0
            os.write(1, b"%d" % code)
        if os.getppid() == parent:
            os.kill(parent, signal.SIGCHLD)
    except OSError:
        pass
"""
"""A program of its own, so that it holds none of the injector's files, and survives a `pkill -f` of the injector."""


class ProcessTree:
    """The processes that descend from these.  It remembers them, in case they become orphans."""

    def __init__(self, first: linux.Identity | None, others: Identities = (), guardians: Identities = ()) -> None:
        self.first = first
        self.known = {*others, *guardians, *([first] if first else [])}
        """All that lived when we last looked."""
        self._guardians = set(guardians)

    def members(self, helpers: bool = False) -> list[linux.Process]:
        """The living processes of the server, each after its parent.  Every fault of a process must use these."""
        table = linux.processes()
        below: dict[int, list[int]] = {}
        for process in table.values():
            for above in (process.parent, process.session):
                below.setdefault(above, []).append(process.pid)
        pids = [pid for pid, process in table.items() if process.identity in self.known]
        for pid in pids:
            pids += [child for child in dict.fromkeys(below.pop(pid, ())) if child not in pids]
        tree = {pid: table[pid] for pid in pids}
        self.known = {process.identity for process in tree.values() if process.lives}
        lines = [_ancestry(process, tree) for process in tree.values() if process.lives]
        members = [line[0] for line in sorted(lines, key=len) if helpers or not self._is_spared(line)]
        return [process for process in members if process.identity not in self._guardians]

    def daemons(self) -> list[int]:
        """The processes that faults spare although they are no helpers: those of a candidate in other sessions."""
        spared = {process.pid for process in self.members(helpers=True)} - {process.pid for process in self.members()}
        return sorted(pid for pid in spared if linux.identity(pid) and not _is_marked(pid))

    def _is_spared(self, ancestry: list[linux.Process]) -> bool:
        for process in ancestry:
            if process.identity == self.first:
                return False
            if _is_marked(process.pid):
                return process == ancestry[0] or not container.is_inside(ancestry[0].pid)
            if self.first is not None and ancestry[0].session == self.first.pid:
                return False
        return False

    def signal(
        self, number: int, helpers: bool = False, spared: Collection[linux.Identity] = ()
    ) -> list[linux.Process]:
        """Signal each member once, unless it is `spared`, and return them as they were before.

        A process with SIGSTOP or SIGKILL pending cannot fork, so these two are also sent to children that are born
        meanwhile.  Other signals are not: those children may be how the server shuts down.
        """
        signalled: dict[linux.Identity, linux.Process] = {}
        for _ in range(ROUNDS_MAX if number in (signal.SIGSTOP, signal.SIGKILL) else 1):
            fresh = [process for process in self.members(helpers) if process.identity not in signalled]
            fresh = [process for process in fresh if process.identity not in spared]
            if not fresh:
                break
            # `su` and `sudo` stop themselves when they see their child stopped.
            for process in reversed(fresh) if number == signal.SIGCONT else fresh:
                linux.send(process.identity, number)
                signalled[process.identity] = process
        return list(signalled.values())

    def terminate(self, daemons: bool = True) -> None:
        """SIGTERM.  Without `daemons` only to the first process's session, which then stops them in its own order."""
        for process in self.members():
            if daemons or self.first is None or process.session == self.first.pid:
                linux.send(process.identity, signal.SIGTERM)

    def running(self, held: Sequence[int] = ()) -> list[int]:
        """The members that are not stopped.

        The `held` threads count as stopped, and so does a parent that waits in vfork for a stopped child.
        """
        members = self.members()
        threads = {process.pid: linux.thread_states(process.pid) for process in members}
        states = {pid: {own[t] for t in own if t not in held} - set("TtZX") for pid, own in threads.items()}
        waiting = {process.parent for process in members if not states[process.pid]}
        running = [pid for pid, letters in states.items() if letters - ({"D"} if pid in waiting else set())]
        return running or [process.pid for process in self.members() if process.pid not in states]

    def destroy(self, deadline_s: float = 5.0) -> list[int]:
        """Kill everything, also the helpers, and wait until it is gone.  Returns the processes that are left."""
        until = time.monotonic() + deadline_s
        while (left := [process.pid for process in self.signal(signal.SIGKILL, True)]) and time.monotonic() < until:
            time.sleep(0.002)
        return left


class GuardedProcessTree(ProcessTree):
    """Starts a server below a guardian.  `options` are those of `Popen`.  Raises OSError."""

    first: linux.Identity

    def __init__(self, argv: list[str], **options: Any) -> None:
        self._reports, writer = os.pipe()
        self._code: int | None = None
        try:
            pid = os.fork()
            if pid == 0:
                _guard(writer, argv, options)
        except OSError:
            os.close(self._reports)
            raise
        finally:
            os.close(writer)
        line = b"".join(iter(lambda: os.read(self._reports, 1).strip(b"\n"), b""))  # the exit code may follow
        report = json.loads(line or b'{"error": "its guardian died"}')
        if "error" in report:
            os.close(self._reports)
            os.waitpid(pid, 0)
            raise OSError(report["error"])
        os.set_blocking(self._reports, False)
        self.guardian = linux.Identity(*report["guardian"])
        super().__init__(linux.Identity(*report["first"]), guardians=[self.guardian])

    def exit_code(self) -> int | None:
        """That of the first process, as `Popen.poll` gives it.  The guardian's death counts as a kill."""
        if self._code is None:
            with contextlib.suppress(BlockingIOError):
                self._code = int(os.read(self._reports, 16) or -signal.SIGKILL)
                os.close(self._reports)
        return self._code

    def is_over(self) -> bool:
        """Whether the guardian has exited, which is then reaped."""
        return os.waitpid(self.guardian.pid, os.WNOHANG) != (0, 0)


def _guard(reports: int, argv: list[str], options: dict[str, Any]) -> NoReturn:
    """In a fork of the injector: start the server, report who it is, and become the guardian."""
    try:
        injector = os.getppid()
        signal.set_wakeup_fd(-1)
        for ignored in (signal.SIGHUP, signal.SIGQUIT):  # by the injector, or the shell of `nohup onethrone ... &`
            signal.signal(ignored, signal.SIG_DFL)
        os.setsid()
        if ctypes is not None:
            ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        os.dup2(reports, 1)
        try:
            first = subprocess.Popen(argv, start_new_session=True, **options)
        except (OSError, ValueError) as error:
            os.write(1, json.dumps({"error": str(error)}).encode() + b"\n")
            os._exit(1)
        pids = {"first": first.pid, "guardian": os.getpid()}
        os.write(1, json.dumps({role: linux.read_process(pid).identity for role, pid in pids.items()}).encode() + b"\n")
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        os.execv(sys.executable, [sys.executable, "-I", "-S", "-c", _GUARDIAN, str(first.pid), str(injector)])
    finally:
        os._exit(1)


def _ancestry(process: linux.Process, tree: dict[int, linux.Process]) -> list[linux.Process]:
    """The process, its parent, and so on, within the tree."""
    line = [process]
    while line[-1].parent in tree and len(line) < len(tree):
        line.append(tree[line[-1].parent])
    return line


def _is_marked(pid: int) -> bool:
    try:
        with open("/proc/%d/limits" % pid, "rb") as limits:
            return re.search(rb"file locks +%d " % HELPER_MARK, limits.read()) is not None
    except OSError:
        return False
