"""A server that somebody else runs: found, faulted, and restored.

The model.  systemd, a container engine or a script has started the server, and may start it again at any time.  The
controller names the commands to use:

    find      prints the number of the server's process
    start     starts it again; null: nobody knows how, and then it is never killed
    hold      stops it, so that it does not come back by itself
    program   what it runs (/proc/PID/exe): any other process under its number is not the server

The rules:

1.  The server ends by a fault alone, and is started again when that is over: also when the host heals itself, when the
    injector ends, and (by the watchdog) when that is killed.
2.  Signals go to the tree of the server's process (`nemesis.injector.server.process_tree`), and never to a whole group.
3.  Every command has a deadline, and is killed after it.
4.  Where a text `log` is given, a line there says that the process is gone.  It comes a moment later, after the last
    lines of the server itself, and before the server is started again.
5.  A server that could not be resumed or started again stays in the watchdog's state, so `heal` tries again, and
    reports it.
6.  Processes that outlive the server's own process are their owner's again.  They are resumed, and no fault hits them.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Generator
from typing import Any, Callable

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.process_tree import ProcessTree
from onethrone.nemesis.injector.server.processes import DEFAULT_STOP_S, SURVIVED, Operation, ServerProcess, resume_tree
from onethrone.nemesis.injector.triggers import Later

POLL_S = 0.05
"""Seconds between two checks that the process exists."""
FIND_S = 0.5
"""Seconds between two searches for a process that is missing."""
COMMAND_S = 10.0
"""Maximum seconds of a command."""
UP_S = 15.0
"""Maximum seconds for the server to be up again."""
LAST_LINES_S = 0.3
"""Seconds that the last lines of a process may take into the log."""
OUTPUT_BYTES = 300
LOG_PREFIX = "onethrone> "

Task = Generator[float, None, Any]


class AttachedServer(ServerProcess):
    """See the module, and `ServerProcess` for what may be asked of it."""

    attached = True

    def __init__(
        self,
        folder: str,
        definition: dict[str, Any],
        notify: Callable[..., None],
        later: Later,
        update_watchdog: Callable[[], None],
    ) -> None:
        super().__init__(folder, definition, notify)
        self.should_run = True
        self._later = later
        self._update_watchdog = update_watchdog
        self._last_lines_until = 0.0
        self._orphans: set[linux.Identity] = set()
        """The processes that earlier starts of the server have left behind.  A fault may have stopped them."""
        self._starting = False
        """A start was requested, and the process has not been seen since."""

    def watch(self) -> Operation:
        """Find the process, and monitor it from now on.  Raises Refused if it is not running."""
        if not (yield from self._find()):
            raise Refused("%s is not running" % self.definition["what"])
        self._run_in_background(self._watch())
        assert self.proc is not None
        return {"pid": self.proc.pid}

    def start(self) -> Operation:
        """Raises Refused if it does not come up."""
        if self.proc is None and self.down:
            return {"pid": None, "held_down_by": sorted(self.down)}
        self._starting = True
        while time.monotonic() < self._last_lines_until:
            yield 0.02
        if (yield from self._find()):
            assert self.proc is not None
            return {"pid": self.proc.pid, "already": True}
        description, command = self.definition["what"], self.definition["start"]
        if not command:
            raise Refused("%s has exited, and there is no command to start it" % description)
        until = time.monotonic() + DEADLINES.scaled(UP_S)
        code, printed = yield from _output(command, DEADLINES.scaled(UP_S))
        while not (yield from self._find()):
            if self.down:  # another fault has it down since, and may have cancelled its start
                return {"pid": None, "held_down_by": sorted(self.down)}
            if code or time.monotonic() > until:
                raise Refused("%s failed to restart: %s" % (description, printed or "no process was found"))
            yield POLL_S
        assert self.proc is not None
        if self.paused:
            yield from self._stop_threads(self.proc)
        return {"pid": self.proc.pid, "paused": bool(self.paused)}

    def kill(self, how: str) -> Operation:
        """Returns when it is gone, and does not come back by itself."""
        proc, hold = self.proc, self.definition["hold"]
        if not self.definition["start"]:
            raise Refused("%s was not killed, because there is no command to restart it" % self.definition["what"])
        self._requested_stop, self._starting = how, False
        if proc is not None:
            tree = self.tree
            if how == "stop":
                yield from self._stop(proc)
            escalated = how == "stop" and linux.alive(proc)
            until = time.monotonic() + DEADLINES.scaled(COMMAND_S)
            while left := _kill(tree):
                if time.monotonic() > until:
                    raise Refused(SURVIVED % left[0].pid)
                yield 0.001
            self.reap()
        if hold:
            code, printed = yield from _output(hold, DEADLINES.scaled(COMMAND_S))
            if code:
                raise Refused("%s might be restarted automatically: %s" % (self.definition["what"], printed))
        if proc is None:
            return {"pid": None, "already": True}
        return {"pid": proc.pid, "gone": True, "killed_after_stop": escalated}

    def _stop(self, proc: linux.Identity) -> Generator[float, None, None]:
        if self.definition["hold"]:
            self.tree.members()  # while they still have their parents
            yield from _output(self.definition["hold"], DEFAULT_STOP_S)
            return
        self.tree.signal(signal.SIGTERM)
        until = time.monotonic() + DEFAULT_STOP_S
        while linux.alive(proc) and time.monotonic() < until:
            yield 0.005

    def resume(self) -> Operation:
        """A server that exited while it was paused, perhaps killed by systemd, is restarted."""
        self.reap()
        verified = yield from super().resume()
        if self._orphans:
            orphans = ProcessTree(None, list(self._orphans))
            yield from resume_tree(orphans, lambda: self.halted_processes, lambda: bool(self.paused))
        if self.proc is None and not self.down:
            verified = yield from self.start()
        return verified

    def end(self, how: str) -> Operation:
        """The run is over: the server is as it was."""
        self.down.clear()
        self.paused.clear()
        self.halted.clear()
        return (yield from self.resume())

    def release(self) -> bool:
        return not restore(self.watchdog_state())

    def watchdog_state(self) -> dict[str, Any]:
        """What `restore` takes."""
        proc = None if self.proc is None else list(self.proc)
        family = sorted(self.tree.known | self._orphans)
        state = {"who": proc, "family": family, "what": self.definition["what"], "start": None}
        if self.down or self._starting:
            state.update({key: self.definition[key] for key in ("start", "find", "program")})
        return state

    def reap(self) -> None:
        """Notice that the process has ended."""
        proc = self.proc
        if proc is None or linux.alive(proc):
            return
        requested, self._requested_stop, self.proc = self._requested_stop, "", None
        self._release_orphans()
        self._last_lines_until = time.monotonic() + LAST_LINES_S
        self._later(0.8 * LAST_LINES_S, lambda: self._log_exit(proc))
        killed = {"how": "signal", "code": int(signal.SIGKILL)} if requested == "kill" else {"how": None, "code": None}
        self._notify("stopped", server=self.name, pid=proc.pid, asked=requested or None, **killed)

    def _release_orphans(self) -> None:
        """Resume what the server has left behind, and take it out of reach of the faults that are still in force."""
        orphans = self.tree.signal(signal.SIGCONT) if self.is_held or self.halted else self.tree.members()
        self._orphans = {*filter(linux.alive, self._orphans), *(process.identity for process in orphans)}
        self.tree = ProcessTree(None)
        self.halted = {fault_id: [] for fault_id in self.halted}

    def _log_exit(self, proc: linux.Identity) -> None:
        if not self.definition["log"]:
            return
        with contextlib.suppress(OSError), open(self.definition["log"], "a", encoding="utf-8") as log:
            log.write("%s%s\n" % (LOG_PREFIX, json.dumps({"gone": proc.pid})))

    # ---- its process -----------------------------------------------------------------------------------------------

    def _halt(self, number: int) -> bool:
        return bool(self.tree.signal(number))

    def _watch(self) -> Task:
        searched_at = 0.0
        while True:
            yield POLL_S
            self.reap()
            if self.proc is not None or time.monotonic() < searched_at + FIND_S:
                continue
            starting = self._starting
            with contextlib.suppress(OSError):  # a full disk, say: the next search may find it
                yield from self._find()
            searched_at = time.monotonic()
            if self.proc is not None and self.down and not starting:  # its owner does not know that it is to be down
                self._requested_stop = "kill"
                _kill(self.tree)
            elif self.proc is not None and self.paused:  # nor that it is to be paused
                with contextlib.suppress(Refused):  # without a watchdog, nobody would resume it if we died
                    self._update_watchdog()
                    self._halt(signal.SIGSTOP)

    def _find(self) -> Generator[float, None, bool]:
        """Whether there is a process of the server."""
        self.reap()
        if self.proc is None:
            proc = yield from _process(self.definition)
            if self.proc is None and proc is not None:
                self.proc, self.tree = proc, ProcessTree(proc)
                self.starts += 1
        self._starting = self._starting and self.proc is None
        return self.proc is not None

    def _run_in_background(self, task: Task) -> None:
        """Run the task beside all requests, until the daemon exits."""
        self._later(next(task), lambda: self._run_in_background(task))


def _kill(tree: ProcessTree) -> list[linux.Process]:
    """Returns the processes that got SIGKILL.  Without a guardian, a child born just before it would be lost to us."""
    if len(tree.members()) > 1:
        tree.signal(signal.SIGSTOP)
    return tree.signal(signal.SIGKILL)


def check_attached(definition: object) -> dict[str, Any]:
    """The "server" of a request `attach`.  Raises Refused."""
    if not isinstance(definition, dict) or not definition.get("find"):
        raise Refused('"server" must be an object that says how to find the server ("find")')
    checked: dict[str, Any] = {
        "name": "server",
        "what": "the server",
        "start": None,
        "hold": None,
        "program": None,
        "log": None,
    }
    checked.update(definition)
    checked["disk"] = []
    return checked


def restore(state: dict[str, Any]) -> str:
    """Resume the server at once, and start it if a fault killed it.  For use when the daemon's loop is over.

    Returns why the server is not running; empty if it is.
    """
    task = _restore(state)
    try:
        while True:
            time.sleep(next(task))
    except StopIteration as stop:
        return str(stop.value)
    except OSError as error:
        return "%s may be down: %s" % (state["what"], error)


def _restore(state: dict[str, Any]) -> Generator[float, None, str]:
    known = [linux.Identity(*proc) for proc in (state["who"], *state.get("family", [])) if proc]
    problems = []
    try:
        yield from resume_tree(ProcessTree(None, known))
    except Refused as error:
        problems.append("%s is still paused (%s)" % (state.get("what", "the server"), error))
    if "find" in state:
        problems.append((yield from _restart(state)))
    return "; ".join(filter(None, problems))


def _restart(state: dict[str, Any]) -> Generator[float, None, str]:
    until = time.monotonic() + DEFAULT_STOP_S
    while state["who"] is not None and linux.alive(linux.Identity(*state["who"])) and time.monotonic() < until:
        yield POLL_S  # a fault has just signalled it
    if (yield from _process(state)):
        return ""
    if not state["start"]:
        return "%s is down, and there is no command to start it" % state["what"]
    until = time.monotonic() + DEADLINES.scaled(UP_S)
    code, printed = yield from _output(state["start"], DEADLINES.scaled(UP_S))
    while not (yield from _process(state)):
        if code or time.monotonic() > until:
            return "%s is down, and failed to start (%s)" % (
                state["what"],
                " ".join(printed.split()) or "no process was found",
            )
        yield POLL_S
    return ""


def _process(definition: dict[str, Any]) -> Generator[float, None, linux.Identity | None]:
    """The server's process, if it has one."""
    _, printed = yield from _output(definition["find"], DEADLINES.scaled(COMMAND_S), with_errors=False)
    proc = linux.identity(int(printed)) if printed.isdecimal() and int(printed) > 1 else None
    return proc if proc is not None and linux.program(proc.pid) == definition["program"] else None


def _output(
    command: list[str], deadline_s: float, *, with_errors: bool = True
) -> Generator[float, None, tuple[int, str]]:
    """The exit status of a command, and the beginning of what it printed."""
    with tempfile.TemporaryFile() as output:
        errors = subprocess.STDOUT if with_errors else subprocess.DEVNULL
        try:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, start_new_session=True
            )
        except OSError as error:
            return 127, "cannot run %s: %s" % (command[0], error.strerror)
        until = time.monotonic() + deadline_s
        while process.poll() is None and time.monotonic() < until:
            yield 0.005
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            return 124, "`%s` timed out after %g s" % (" ".join(command), deadline_s)
        output.seek(0)
        return process.returncode, output.read(OUTPUT_BYTES).decode("utf-8", "replace").strip()
