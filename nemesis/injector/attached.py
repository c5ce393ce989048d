"""A server that somebody else runs: found, hit, and given back to whoever runs it.

The model.  systemd, a container engine or a script has started the server, and may start it again at any time.  They
are asked by commands, which the controller names:

    find      prints the number of the server's process
    start     starts it again; null: nobody knows how, and then it is never killed
    hold      stops it, so that it does not come back by itself
    program   what it runs (/proc/PID/exe): any other process under its number is not the server

The rules:

1.  The server ends by a fault alone, and is started again when that is over: also when the lease runs out, when the
    injector ends, and (by the guardian) when that is killed.
2.  Signals go to the server's process and to all that descend from it.
3.  Every command has a deadline, and is killed after it.
4.  Where a text `log` is given, a line there says that the process is gone.  It comes a moment later, after the last
    lines of the server itself, and before the server is started again.
5.  A server that could not be started again stays in the guardian's state, so `heal` tries again, and reports it.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import time
from typing import Any, Callable, Dict, Generator, List, Optional, Tuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.deadlines import PACE
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.processes import DEFAULT_STOP_S, Op, ServerProcess
from onethrone.nemesis.injector.triggers import Later

LOOK_S = 0.05
"""Seconds between two looks at whether the process is there."""
FIND_S = 0.5
"""Seconds between two questions for a process that is not."""
COMMAND_S = 10.0
"""Maximum seconds of a command."""
UP_S = 15.0
"""Maximum seconds for the server to be up again."""
LAST_LINES_S = 0.3
"""Seconds that the last lines of a process may take into the log."""
SAID_BYTES = 300
MARK = "onethrone> "

Work = Generator[float, None, Any]


class AttachedServer(ServerProcess):
    """See the module, and `ServerProcess` for what may be asked of it."""

    attached = True

    def __init__(
        self,
        folder: str,
        definition: Dict[str, Any],
        notify: Callable[..., None],
        later: Later,
        tell_guardian: Callable[[], None],
    ) -> None:
        super().__init__(folder, definition, notify)
        self.wanted = True
        self._later = later
        self._tell_guardian = tell_guardian
        self._last_lines_until = 0.0
        self._starting = False
        """It was asked to start, and has not been seen since."""

    def watch(self) -> Op:
        """Find it, and notice from now on when it goes and comes.  Raises Refused if it does not run."""
        if not (yield from self._find()):
            raise Refused("%s does not run" % self.definition["what"])
        self._go_on(self._watch())
        assert self.who is not None
        return {"pid": self.who.pid}

    def start(self) -> Op:
        """Raises Refused if it does not come up."""
        if self.who is None and self.down:
            return {"pid": None, "held_down_by": sorted(self.down)}
        self._starting = True
        while time.monotonic() < self._last_lines_until:
            yield 0.02
        if (yield from self._find()):
            assert self.who is not None
            return {"pid": self.who.pid, "already": True}
        what, command = self.definition["what"], self.definition["start"]
        if not command:
            raise Refused("%s has ended, and nobody said how it is started again" % what)
        until = time.monotonic() + PACE.stretched(UP_S)
        code, said = yield from _output(command, PACE.stretched(UP_S))
        while not (yield from self._find()):
            if self.down:  # another fault has it down since, and may have cancelled its start
                return {"pid": None, "held_down_by": sorted(self.down)}
            if code or time.monotonic() > until:
                raise Refused("%s does not start again: %s" % (what, said or "there is no process of it"))
            yield LOOK_S
        assert self.who is not None
        if self.paused:
            yield from self._stop_threads(self.who)
        return {"pid": self.who.pid, "paused": bool(self.paused)}

    def kill(self, how: str) -> Op:
        """Returns when it is gone, and does not come back by itself."""
        who, hold = self.who, self.definition["hold"]
        if not self.definition["start"]:
            raise Refused("%s is not killed, as nobody said how it is started again" % self.definition["what"])
        self._asked, self._starting = how, False
        if who is not None:
            if how == "stop":
                yield from self._stop(who)
            escalated = how == "stop" and linux.alive(who)
            self._signal(who, signal.SIGKILL)
            until = time.monotonic() + PACE.stretched(COMMAND_S)
            while self._lives():
                if time.monotonic() > until:
                    raise Refused("process %d is still there %g s after SIGKILL" % (who.pid, PACE.stretched(COMMAND_S)))
                yield 0.001
        if hold:
            code, said = yield from _output(hold, PACE.stretched(COMMAND_S))
            if code:
                raise Refused("%s might come back by itself: %s" % (self.definition["what"], said))
        if who is None:
            return {"pid": None, "already": True}
        return {"pid": who.pid, "gone": True, "killed_after_stop": escalated}

    def _stop(self, who: linux.Identity) -> Generator[float, None, None]:
        if self.definition["hold"]:
            yield from _output(self.definition["hold"], DEFAULT_STOP_S)
            return
        self._signal(who, signal.SIGTERM)
        until = time.monotonic() + DEFAULT_STOP_S
        while linux.alive(who) and time.monotonic() < until:
            yield 0.005

    def resume(self) -> Op:
        """A server that ended while it stood still, perhaps by a watchdog, is started again."""
        verified = yield from super().resume()
        if self.who is None and not self.down:
            verified = yield from self.start()
        return verified

    def end(self, how: str) -> Op:
        """The run is over: the server is as it was."""
        self.down.clear()
        self.paused.clear()
        return (yield from self.resume())

    def leave(self) -> bool:
        return not give_back(self.to_guardian())

    def to_guardian(self) -> Dict[str, Any]:
        """What `give_back` takes."""
        who = None if self.who is None else list(self.who)
        state = {"who": who, "paused": bool(self.paused), "start": None}
        if self.down or self._starting:
            state.update({key: self.definition[key] for key in ("start", "find", "program", "what")})
        return state

    def reap(self) -> None:
        """Notice that the process has ended."""
        who = self.who
        if who is None or linux.alive(who):
            return
        asked, self._asked, self.who = self._asked, "", None
        self._last_lines_until = time.monotonic() + LAST_LINES_S
        self._later(0.8 * LAST_LINES_S, lambda: self._say_gone(who))
        killed = {"how": "signal", "code": int(signal.SIGKILL)} if asked == "kill" else {"how": None, "code": None}
        self._notify("stopped", server=self.name, pid=who.pid, asked=asked or None, **killed)

    def _say_gone(self, who: linux.Identity) -> None:
        if not self.definition["log"]:
            return
        with contextlib.suppress(OSError), open(self.definition["log"], "a", encoding="utf-8") as log:
            log.write("%s%s\n" % (MARK, json.dumps({"gone": who.pid})))

    # ---- its process -----------------------------------------------------------------------------------------------

    def _processes(self, who: linux.Identity) -> List[int]:
        return linux.family(who.pid)

    def _signal(self, who: linux.Identity, number: int) -> None:
        linux.signal_family(who, number)

    def _watch(self) -> Work:
        asked_at = 0.0
        while True:
            yield LOOK_S
            self.reap()
            if self.who is not None or time.monotonic() < asked_at + FIND_S:
                continue
            starting = self._starting
            with contextlib.suppress(OSError):  # a full disk, say: the next look may find it
                yield from self._find()
            asked_at = time.monotonic()
            if (
                self.who is not None and self.down and not starting
            ):  # whoever runs it does not know that it is to be down
                self._asked = "kill"
                self._signal(self.who, signal.SIGKILL)
            elif self.who is not None and self.paused:  # nor that it is to stand still
                with contextlib.suppress(Refused):  # without a guardian, nobody would let it go on if we died
                    self._tell_guardian()
                    self._signal(self.who, signal.SIGSTOP)

    def _find(self) -> Generator[float, None, bool]:
        """Whether there is a process of the server."""
        self.reap()
        if self.who is None:
            who = yield from _process(self.definition)
            if self.who is None and who is not None:
                self.who = who
                self.starts += 1
        self._starting = self._starting and self.who is None
        return self.who is not None

    def _go_on(self, work: Work) -> None:
        """Carry on with what goes on beside all requests, until the resident ends."""
        self._later(next(work), lambda: self._go_on(work))


def check_attached(definition: object) -> Dict[str, Any]:
    """The "server" of a request `attach`.  Raises Refused."""
    if not isinstance(definition, dict) or not definition.get("find"):
        raise Refused('"server" has to be an object that says how the server is found ("find")')
    checked: Dict[str, Any] = {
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


def give_back(state: Dict[str, Any]) -> str:
    """At once, when nobody is left who would do it in turn: let the server run, and start it if a fault ended it.

    Returns why the server does not run; empty if it does.
    """
    if state["who"] is not None:
        linux.signal_family(linux.Identity(*state["who"]), signal.SIGCONT)
    if "find" not in state:
        return ""
    work = _restart(state)
    try:
        while True:
            time.sleep(next(work))
    except StopIteration as stop:
        return str(stop.value)
    except OSError as error:
        return "%s may be down: %s" % (state["what"], error)


def _restart(state: Dict[str, Any]) -> Generator[float, None, str]:
    until = time.monotonic() + DEFAULT_STOP_S
    while state["who"] is not None and linux.alive(linux.Identity(*state["who"])) and time.monotonic() < until:
        yield LOOK_S  # a fault has just signalled it
    if (yield from _process(state)):
        return ""
    if not state["start"]:
        return "%s is down, and no command to start it is known" % state["what"]
    until = time.monotonic() + PACE.stretched(UP_S)
    code, said = yield from _output(state["start"], PACE.stretched(UP_S))
    while not (yield from _process(state)):
        if code or time.monotonic() > until:
            return "%s is down, and does not start (%s)" % (state["what"], " ".join(said.split()) or "no process came")
        yield LOOK_S
    return ""


def _process(definition: Dict[str, Any]) -> Generator[float, None, Optional[linux.Identity]]:
    """The server's process, if it has one."""
    _, said = yield from _output(definition["find"], PACE.stretched(COMMAND_S), with_errors=False)
    who = linux.identity(int(said)) if said.isdecimal() and int(said) > 1 else None
    return who if who is not None and linux.program(who.pid) == definition["program"] else None


def _output(
    command: List[str], deadline_s: float, *, with_errors: bool = True
) -> Generator[float, None, Tuple[int, str]]:
    """The exit status of a command, and the beginning of what it printed."""
    with tempfile.TemporaryFile() as output:
        errors = subprocess.STDOUT if with_errors else subprocess.DEVNULL
        try:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, start_new_session=True
            )
        except OSError as error:
            return 127, "%s cannot be run: %s" % (command[0], error.strerror)
        until = time.monotonic() + deadline_s
        while process.poll() is None and time.monotonic() < until:
            yield 0.005
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            return 124, "`%s` did not end within %g s" % (" ".join(command), deadline_s)
        output.seek(0)
        return process.returncode, output.read(SAID_BYTES).decode("utf-8", "replace").strip()
