"""The server under test as a process: started, killed, stopped, paused, and its end noticed.

The model.  Faults *hold* a server: down or paused.  It runs freely when no fault holds it.  So two faults may overlap,
and the first that ends does not release what the second still holds.  A server that starts under a fault that pauses
it is paused at once.

The rules:

1.  Signals go to every process of the server (`nemesis.injector.server.process_tree`).  When its first process exits,
    the others are killed, and the server has ended once they are gone.
2.  A signal counts when /proc shows what it did to each process: gone, or every thread stopped, or none stopped.
3.  An end that nobody asked for is reported too: how (exit or signal), its code, and when it was noticed.  So are its
    last lines, and whether it is one of the system's `exits` (`nemesis.injector.server.exits`).
4.  After each end, and before any other start, the files are read in which the server persists epochs and votes
    (`disk`).  If the definition says `watch`, they are read while the server runs, too
    (`nemesis.injector.disk.state_files`).
5.  With `restart_s`, a server that exits by itself is started again, unless a fault or a `stop` comes first.  So is
    one whose exit is by design, or for which the controller asks.  In a crash loop the delay doubles, up to
    RESTART_MAX_S.
    `restart` is a policy of Docker's, such as `on-failure:3`.  An exit that it follows is still reported in full.
6.  With `reader`, the server writes to a terminal (`nemesis.injector.server.terminal`).  ONETHRONE_STARTED_NS then
    tells it when it was started, because its own clock may be skewed.
7.  Once a fault has changed the server's data, ONETHRONE_DATA_CHANGED is set at every start.
8.  With `syncs`, a supervisor answers the server's syncs (`nemesis.injector.disk.syncs`).  If it dies, the server is
    killed, since it could never sync again.  Only one with `restart_s` is started again, with a new supervisor.
    An exit that our filter may have caused is not the server's own.
9.  With `container`, a stop signals only its process 1 (`nemesis.injector.container`).  A container that we fail to
    start is no exit of the server's own.
10. The death of a child that serves is reported (`children`), unless we are stopping the server.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Collection, Generator
from typing import Any, Callable

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.clock import clocks
from onethrone.nemesis.injector.container import Container
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.disk import state_files, syncs
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server import exits, sockets
from onethrone.nemesis.injector.server.children import Children
from onethrone.nemesis.injector.server.health import Health
from onethrone.nemesis.injector.server.process_tree import GuardedProcessTree, ProcessTree
from onethrone.nemesis.injector.server.terminal import Terminal

Operation = Generator[float, None, dict[str, Any]]
"""An operation in progress: yields seconds to wait, returns what was verified."""

DEFAULT_STOP_S = 10.0
"""Seconds between SIGTERM and SIGKILL."""
CONTAINER_END_S = 3.0
"""The same for a container at the end of a run.  Without a handler, its process 1 ignores SIGTERM."""
BRIEF_LIFE_S, BRIEF_LIVES = 5.0, 20
"""A crash loop is this many lives in a row, each shorter than this."""
RESTART_MAX_S = 15.0
DESIGNED_RESTART_S = 1.0
"""Seconds between an exit by design and the next start."""
SURVIVED = "process %d survived SIGKILL (it may be in uninterruptible sleep)"
TRACER_S = 0.1
"""Maximum seconds to wait for a tracer to pass on a SIGCONT, before we send another."""
FOLLOWING_END_S = 1.0
"""Seconds to wait for a server to end with one of its programs."""
PARENTS_S = 0.1
"""Maximum seconds to wait for resumed parents to sleep.  One that saw its child stop may stop itself, as `su` does."""


class ServerProcess:
    """One server: how it is started, its process if there is one, and the faults that hold it."""

    attached = False
    """Whether somebody else runs it, so that it has to outlive the run (`nemesis.injector.server.attached`)."""

    def __init__(self, folder: str, definition: dict[str, Any], notify: Callable[..., None]) -> None:
        self.name: str = definition["name"]
        self.definition = definition
        self._run_folder = os.path.dirname(folder)
        self._notify = notify
        self.proc: linux.Identity | None = None
        self.tree = ProcessTree(None)
        """The processes of its latest start."""
        self.trees: list[GuardedProcessTree] = []
        """The starts of which something may still run, such as a helper.  The latest is last."""
        self.should_run = False
        self.down: set[str] = set()
        self.paused: set[str] = set()
        self.throttled: set[str] = set()
        """The faults that have it stopped for a part of their period (`nemesis.injector.server.throttle`)."""
        self.halted: dict[str, list[linux.Identity]] = {}
        """By fault that holds only one program, its processes (`nemesis.injector.server.programs`)."""
        self.starts = 0
        self.own_exits = 0
        """How often it has ended although nobody asked it to."""
        self.data_changed = False
        self._requested_stop = ""
        self._last_code: int | None = None
        self._terminal: Terminal | None = None
        self.syncs: syncs.Syncs | None = None
        """The supervisor of its syncs, from its first start until its `end`."""
        self.sync_faults: dict[str, dict[str, Any]] = {}
        """The faults of its syncs, by id.  They also hold for a new server that joins on this host."""
        self._started_at = 0.0
        self._output_offset = 0
        """Where the output of the current process begins."""
        self._children: Children | None = None
        self._brief_lives = 0
        self.restart_at: float | None = None
        """When to start it again, on the monotonic clock."""
        self.restarts_until = 0.0
        """Until when it is started again after any exit of its own, on that clock."""
        self.health = Health(definition, notify) if definition.get("health") else None
        self._container = Container(definition.get("container"))
        mode = definition.get("clock")
        self.clock = clocks.FakeClock(mode, lambda why: notify("unsupported", kind="clock", why=why)) if mode else None

    # ---- operations: generators that yield seconds to wait and return what was verified -----------------

    def start(self) -> Operation:
        """Raises Refused when the process does not come up."""
        self.should_run = True
        self.restart_at = None
        if self._requested_stop and not self.down:  # a process that is on its way out does not count as up
            yield from self._await_end(self._stop_s + DEADLINES.scaled(10))
        if self.proc is not None:
            return {"pid": self.proc.pid, "already": True}
        if self.down:
            return {"pid": None, "held_down_by": sorted(self.down)}
        self._spawn()
        assert self.proc is not None
        proc = self.proc
        if self.clock is not None:
            self.clock.started()
        if self.paused:
            yield from self._stop_threads(proc)
        if not linux.alive(proc) and not self._restarts:
            until = time.monotonic() + DEADLINES.scaled(5)
            while self._is_alive() and self.proc == proc and time.monotonic() < until:
                yield 0.001  # its end is reported first
            raise Refused("%s exited right after it started; see its standard error" % self.name)
        return {"pid": proc.pid, "paused": bool(self.paused)}

    def kill(self, how: str) -> Operation:
        """SIGKILL, or SIGTERM and after `stop_s` SIGKILL; returns when every process is gone."""
        proc, self.restart_at = self.proc, None
        if proc is None:
            return {"pid": None, "already": True}
        self._requested_stop = how
        escalated = False
        if how == "stop":
            if not self._container.stop():
                self.tree.terminate(daemons=not self.definition.get("stops_its_daemons"))
            until = time.monotonic() + self._stop_s
            while self._is_alive() and self.proc == proc and time.monotonic() < until:
                yield 0.005
            escalated = self.proc == proc
        if how == "kill" or escalated:
            self._halt(signal.SIGKILL)
            yield from self._await_end(DEADLINES.scaled(10))
        return {
            "pid": proc.pid,
            "gone": True,
            "code": self._last_code,
            "killed_after_stop": escalated,
            **self._spared(),
        }

    @property
    def _stop_s(self) -> float:
        return float(self.definition.get("stop_s", DEFAULT_STOP_S))

    def _await_end(self, deadline_s: float) -> Generator[float, None, None]:
        """Returns when the present process is gone.  Raises Refused."""
        proc, until = self.proc, time.monotonic() + deadline_s
        while proc is not None and self._is_alive() and self.proc == proc:
            if time.monotonic() > until:
                raise Refused(SURVIVED % (self.pids() or [proc.pid])[0])
            yield 0.001

    def pause(self) -> Operation:
        """SIGSTOP; returns when every thread is stopped."""
        proc = self.proc
        if proc is None:
            return {"pid": None, "down": True}
        yield from self._stop_threads(proc)
        return {"pid": proc.pid, "states": self._states(), **self._spared()}

    def resume(self) -> Operation:
        """SIGCONT if no fault pauses it any more; returns when no thread is stopped.  Raises Refused."""
        proc = self.proc
        if proc is None:
            return {"pid": None, "down": True}
        yield from resume_tree(self.tree, lambda: self.halted_processes, lambda: bool(self.paused))
        if self.paused:
            return {"pid": proc.pid, "held_paused_by": sorted(self.paused)}
        return {"pid": proc.pid, "states": self._states()}

    @property
    def halted_processes(self) -> set[linux.Identity]:
        """Those that stay stopped when the rest of the server resumes."""
        return {process for processes in self.halted.values() for process in processes}

    def lose_program(self, signalling: Operation) -> Operation:
        """Kill one program by this operation.  If the server ends with it, now or later, that is our kill."""
        before, self._requested_stop = self._requested_stop, "kill" if self.proc else ""
        try:
            verified = yield from signalling
        except Refused:
            self._requested_stop = before
            raise
        until = time.monotonic() + FOLLOWING_END_S
        while self._is_alive() and time.monotonic() < until:
            yield 0.005
        if self.proc is not None and not linux.alive(self.proc):  # on a busy host, the rest takes longer to die
            yield from self._await_end(DEADLINES.scaled(10))
        return {**verified, "gone": self.proc is None}

    def spread_skew(self) -> list[int]:
        """Give each process the skew of the clock.  Returns those to try again."""
        return self.clock.spread(self.own_members()) if self.clock else []

    def end(self, how: str) -> Operation:
        """Stop the server permanently.  This is not a fault."""
        self.should_run = False
        self.halted.clear()
        if self.definition.get("container"):
            stop_s = min(self._stop_s, DEADLINES.scaled(CONTAINER_END_S))
            self.definition = {**self.definition, "stop_s": stop_s}
        try:
            verified = yield from self.kill(how)
        except Refused:
            yield from self._close_terminal()
            raise
        yield from self._close_terminal()
        for pid in self._destroy():
            raise Refused(SURVIVED % pid)
        return verified

    def release(self) -> bool:
        """Dispose of the server at once, because the injector exits.  Returns False if that failed."""
        if self.proc is not None:
            self._halt(signal.SIGKILL)
        for wait_s in self._close_terminal():
            time.sleep(wait_s)
        return not self._destroy()

    def _destroy(self) -> list[int]:
        """Kill what faults spare.  The reader comes first, since it ends a candidate's daemons gently."""
        if self.health is not None:
            self.health.close()
        left = [pid for tree in self.trees for pid in tree.destroy()]
        supervisor, self.syncs = self.syncs, None
        if supervisor is not None:
            supervisor.close()
        return left

    def _close_terminal(self) -> Generator[float, None, None]:
        terminal, self._terminal = self._terminal, None
        if terminal is not None:
            yield from terminal.close()

    # ---- the process -----------------------------------------------------------------------------------------------

    def reap(self) -> None:
        """Notice that the process has ended; called whenever a child may have."""
        if self._terminal is not None and self._terminal.exit_code() is not None:
            self._notify("reader-failed", server=self.name, code=self._terminal.exit_code())
            self.should_run = False
            for _ in self._close_terminal():
                pass
        if self.syncs is not None and self.syncs.exit_code() is not None:
            self._on_supervisor_exit(self.syncs.exit_code())
        proc, requested = self.proc, self._requested_stop
        code = None if proc is None else self.trees[-1].exit_code()
        self.trees = [tree for tree in self.trees if tree.first == proc or not tree.is_over()]
        if proc is None or code is None or self.tree.signal(signal.SIGKILL) or self._container.has_output():
            return
        if failure := self._container.pop_failure():
            self._notify("container-failed", server=self.name, error=failure)
            requested = requested or "kill"
        if not requested and self._filter_is_to_blame():
            requested = "kill"
        self._close_children(was_asked=bool(self._requested_stop))
        self.proc, self._requested_stop = None, ""
        self._last_code = code
        self.own_exits += not requested
        always_restarts = self.definition.get("restart_s") is not None
        details = {} if requested or always_restarts else exits.inspect(self.definition, code, self._output_offset)
        if not requested and self.should_run and self._policy_restarts(code):
            details["restarts"] = True
        self._notify(
            "stopped",
            server=self.name,
            pid=proc.pid,
            how="signal" if code < 0 else "exit",
            code=abs(code),
            asked=requested or None,
            **details,
        )
        self.report_disk()
        comes_back = always_restarts or time.monotonic() < self.restarts_until
        if (comes_back and not requested) or details.keys() & {"permitted_by", "restarts"}:
            self.plan_restart()

    def open_sockets(self) -> set[str]:
        """The inodes of the sockets that the server's processes have open, without those of our helpers."""
        return {inode for process in self.tree.members() for inode in sockets.held_by(process.pid)}

    def check_children(self) -> None:
        """Rule 10.  Called several times a second."""
        if self._children is not None and not self._requested_stop:
            self._report_children(self._children.poll())

    def _close_children(self, was_asked: bool) -> None:
        children, self._children = self._children, None
        deaths = children.close() if children else []
        self._report_children(deaths if was_asked else [])

    def _report_children(self, deaths: list[dict[str, Any]]) -> None:
        for fields in deaths:
            if not self._filter_is_to_blame():
                self._notify("child-exited", server=self.name, **fields)

    def _filter_is_to_blame(self) -> bool:
        """Rule 8.  A candidate's exit accuses nobody."""
        if self.syncs is None or self.definition.get("restart_s") is not None:
            return False
        if why := self.syncs.blame(exits.last_lines(self.definition, self._output_offset)):
            self._notify("filter-failed", server=self.name, error=why)
        return bool(why)

    def _policy_restarts(self, code: int) -> bool:
        policy, _, count = self.definition.get("restart", "no").partition(":")
        if policy == "on-failure":
            return code != 0 and not 0 < int(count or 0) < self.own_exits
        return bool(policy != "no")

    def check_health(self) -> None:
        """Called several times a second."""
        if self.health is not None and self.proc is None:
            self.health.close()
        elif self.health is not None:
            self.health.poll(server_runs=not self.paused)

    def _on_supervisor_exit(self, code: int | None) -> None:
        """Rule 8.  A candidate must come back, or it would be accused of not taking over."""
        self._notify("syncs-failed", server=self.name, code=code)
        if self.definition.get("restart_s") is None:
            self.should_run, self._requested_stop = False, "kill" if self.proc else ""
        self._halt(signal.SIGKILL)
        self._destroy()

    @property
    def _restarts(self) -> bool:
        """Whether it may be started again after an exit of its own, as any server is while it rejoins."""
        by_design = any(map(self.definition.get, ("restart_s", "exits", "restart")))
        return by_design or self.starts > 1 or time.monotonic() < self.restarts_until

    def plan_restart(self) -> None:
        """The server has exited by itself, or could not be started."""
        now, delay_s = time.monotonic(), self.definition.get("restart_s") or DESIGNED_RESTART_S
        self._brief_lives = self._brief_lives + 1 if now - self._started_at < BRIEF_LIFE_S else 0
        backoff_s = delay_s * 2 ** min(max(0, self._brief_lives - BRIEF_LIVES), 20)
        self.restart_at = now + max(delay_s, min(backoff_s, RESTART_MAX_S))

    def report_disk(self) -> None:
        """Report the files of `disk`, while no process runs."""
        if self.definition["disk"]:
            at = time.monotonic_ns()
            try:
                files = state_files.read(state_files.files_of(self.definition["disk"]))
                self._notify("stored", server=self.name, files=files, host_time=at)
            except (OSError, Refused) as error:
                self._notify("disk-failed", server=self.name, error=str(error))

    def report_changes(self, paths: list[str]) -> None:
        """Report these files of `disk`, which have changed, if the server runs."""
        if self.proc is None or not paths:
            return
        at = time.monotonic_ns()
        with contextlib.suppress(OSError, Refused):  # a lasting error is reported when the server stops
            self._notify("stored", server=self.name, files=state_files.read(paths), running=True, host_time=at)

    def status(self) -> dict[str, Any]:
        return {
            "pid": self.proc.pid if self.proc else None,
            "wanted": self.should_run,
            "down": sorted(self.down),
            "paused": sorted(self.paused),
            "clock": dict(self.clock.faults) if self.clock else {},
            "starts": self.starts,
        }

    def pids(self) -> list[int]:
        """Every process of the server."""
        return [process.pid for process in self.tree.members()]

    def own_members(self) -> list[linux.Process]:
        """The same without the first one, if that is a `supervisor` of ours: its clock and its pace must stay true."""
        ours = self.tree.first if self.definition.get("supervisor") else None
        return [process for process in self.tree.members() if process.identity != ours]

    def own_processes(self) -> list[linux.Identity]:
        return [process.identity for process in self.own_members()]

    @property
    def is_held(self) -> bool:
        """Whether a fault wants its processes stopped right now."""
        return bool(self.paused or self.throttled)

    def _spared(self) -> dict[str, list[int]]:
        """For the evidence of a fault: the daemons that a candidate has left running, in this life or before."""
        daemons = [pid for tree in self.trees for pid in tree.daemons()] if self._terminal is not None else []
        return {"daemons": daemons} if daemons else {}

    def _states(self) -> list[str]:
        return linux.states_of(self.pids())

    def _halt(self, number: int) -> bool:
        """Send SIGSTOP or SIGKILL to every process.  Returns whether there was any."""
        if self.proc is not None:  # most are in its group, and a triggered fault has no time to search first
            for leader in filter(None, (self._container.init, self.proc)):
                linux.signal_group(leader, number)
        return bool(self.tree.signal(number))

    def _is_alive(self) -> bool:
        self.reap()
        return self.proc is not None

    def _stop_threads(self, proc: linux.Identity) -> Generator[float, None, None]:
        """Returns when it is stopped, or when no fault pauses it any more."""
        until = time.monotonic() + DEADLINES.scaled(5)
        while linux.alive(proc) and self.paused:
            self._halt(signal.SIGSTOP)
            running = self.tree.running()
            if running and self.syncs is not None:  # a thread whose sync is held stops as soon as that returns
                held = (yield from self.syncs.ask("held"))["threads"]
                syncs.stop_beside(held, running if self.paused else ())
                running = self.tree.running(held)
            if not running:
                break
            if time.monotonic() > until:
                raise Refused("process %d did not stop after SIGSTOP" % running[0])
            yield 0.001
        if not linux.alive(proc) and not self._restarts:  # else the fault holds its successor
            raise Refused("process %d exited before it could be paused" % proc.pid)

    def _spawn(self) -> None:
        definition = self.definition
        environment = dict(os.environ)
        for name in ("LD_PRELOAD", "SSH_CONNECTION", "SSH_CLIENT", "SSH_TTY"):
            environment.pop(name, None)
        environment.update(definition.get("env", {}))
        if self.data_changed:
            environment["ONETHRONE_DATA_CHANGED"] = "1"
        self._started_at = time.monotonic()
        try:
            with open(definition["stdout"], "ab") as stdout, open(definition["stderr"], "ab") as stderr:
                self._output_offset = os.fstat(stdout.fileno()).st_size
                if definition.get("reader"):
                    self._terminal = self._terminal or Terminal(definition, environment, stdout)
                    environment["ONETHRONE_STARTED_NS"] = str(time.monotonic_ns())
                if definition.get("syncs"):
                    self.syncs = self.syncs or syncs.Syncs(self._run_folder, definition, self.sync_faults)
                tree = GuardedProcessTree(
                    self.syncs.wrapped(definition) if self.syncs else definition["argv"],
                    cwd=definition.get("cwd") or None,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=self._terminal.descriptor if self._terminal else stdout,
                    stderr=self._terminal.descriptor if self._terminal else stderr,
                )
        except OSError as error:
            raise Refused("cannot start %s: %s" % (self.name, error)) from None
        self.trees.append(tree)
        self.tree, self.proc = tree, tree.first
        self.starts += 1
        if definition.get("service"):  # nobody parses its log
            self._notify("service-started", server=self.name)
        elif definition.get("restart_s") is None:  # a candidate's exits are not judged
            self._children = Children(tree, definition)
        if self.health is not None:
            self.health.on_start()


def resume_tree(
    tree: ProcessTree,
    spared: Callable[[], Collection[linux.Identity]] = tuple,
    is_paused: Callable[[], bool] = lambda: False,
) -> Generator[float, None, None]:
    """Send SIGCONT until /proc shows that no thread of the tree is stopped.  Raises Refused after 5 s.

    Other faults may begin meanwhile.  The `spared` processes are left stopped, and all of them once `is_paused`.
    """
    started = time.monotonic()

    def expected_to_run() -> list[linux.Process]:
        return [process for process in tree.members() if process.identity not in spared()]

    while not is_paused():
        tree.signal(signal.SIGCONT, helpers=True, spared=spared())  # a pause may have caught a helper as it started
        traced = yield from _still_traced([own.pid for own in expected_to_run()])
        members, waited_s = expected_to_run(), time.monotonic() - started
        stopped = traced or [own.pid for own in members if "T" in linux.thread_states(own.pid).values()]
        parents = {process.parent for process in members}
        busy = any(process.state in "Rt" and process.pid in parents for process in members)
        if not stopped and (waited_s > PARENTS_S or not busy):
            return
        if stopped and waited_s > DEADLINES.scaled(5):
            raise Refused("process %d is still stopped after SIGCONT" % stopped[0])
        yield 0.002


def _still_traced(pids: list[int]) -> Generator[float, None, list[int]]:
    """The threads that their tracer does not let go on.  Each signal stops a traced thread briefly, SIGCONT too."""

    def stopped() -> set[int]:
        return {thread for pid in pids for thread, state in linux.thread_states(pid).items() if state == "t"}

    threads, until = stopped(), time.monotonic() + TRACER_S
    while threads and time.monotonic() < until:
        yield 0.001
        threads &= stopped()
    return sorted(threads)


def check_definition(definition: object) -> dict[str, Any]:
    """The "server" of a start request.  Raises Refused, naming the field."""
    if not isinstance(definition, dict):
        raise Refused('"server" must be an object')
    argv = definition.get("argv")
    if not isinstance(argv, list) or not argv or not all(isinstance(word, str) for word in argv):
        raise Refused("server: argv: must be a list of strings")
    checked = dict(definition)
    checked.setdefault("name", "server")
    if not isinstance(checked["name"], str) or not checked["name"].isidentifier():
        raise Refused("server: name: %r is not a valid identifier" % (checked["name"],))
    for field in ("stdout", "stderr"):
        if not isinstance(checked.setdefault(field, os.devnull), str):
            raise Refused("server: %s: must be a path" % field)
    disk = checked.setdefault("disk", [])
    if not isinstance(disk, list) or not all(isinstance(pattern, str) for pattern in disk):
        raise Refused("server: disk: must be a list of paths")
    reader, restart_s = checked.get("reader", []), checked.get("restart_s")
    if not isinstance(reader, list) or not all(isinstance(word, str) for word in reader):
        raise Refused("server: reader: must be a list of strings")
    if restart_s is not None and not (isinstance(restart_s, (int, float)) and 0 < restart_s <= 3600):
        raise Refused("server: restart_s: %r must be above 0 and at most 3600" % (restart_s,))
    syncs.check(checked)
    exits.check(checked.get("exits", []))
    if checked.get("clock") not in (None, "monotonic", "wall"):
        raise Refused("server: clock: %r is not one of monotonic, wall, null" % (checked["clock"],))
    return checked
