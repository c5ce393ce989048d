"""The servers of a run on their hosts: put there, started, listened to, stopped, fetched, and removed again.

Each host has an injector, which starts and ends the server, follows its events and carries faults out.  What is heard
becomes history through the observer; its times are the host's, mapped to the controller's clock by the stamps of the
injector's messages.

The rules:

1.  A line counts as received when everything that it says is in the history.  Any other line is an op `unreadable`,
    with the reason, and the next line is heard as ever.
2.  Nothing goes into the history that the checkers would refuse: one such op would make a whole run unreadable.
3.  What was lost is said at once, and makes the run incomplete: a host, events of its injector, a fault that it ended
    by itself.
"""

from __future__ import annotations

import base64
import glob
import json
import logging
import shlex
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from onethrone.checker.history.op import JSON_ERRORS, Op, decode, encode
from onethrone.checker.parsing import parse_value
from onethrone.checker.schema import InvalidValue, RunOp
from onethrone.harness import ConnectionLost, DeadlinePassed, HarnessError, HostError, describe_unexpected
from onethrone.harness.common import signals
from onethrone.harness.hosts import data_folder, leftovers, reboots
from onethrone.harness.hosts.host_clock import TimeUnknown
from onethrone.harness.hosts.injector_client import ARCHIVE, STOOD_STILL, Answer, Line
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.hosts.root import SharedFolder
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, UNREACHABLE
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.line_order import LineOrder
from onethrone.harness.runs.power_faults import PowerFaults
from onethrone.harness.runs.status_poller import StatusPoller
from onethrone.harness.runs.unreadable import LEVELS_MAX, UNREADABLE_MAX, nests, shown
from onethrone.harness.systems.base import (
    GroupCreated,
    HostTime,
    ProcessStarted,
    ReportedError,
    ServerReport,
    StateReport,
    SupportsDataDir,
    SupportsInspection,
    SupportsLiveStoredState,
    SupportsPrepare,
    SupportsStepDown,
    SupportsStoredState,
    SupportsUnwrap,
    System,
    UnreadableLine,
    events_of,
)
from onethrone.harness.systems.unreadable_log import sample_line
from onethrone.nemesis.faults import Request, When
from onethrone.nemesis.kinds.base import POWER_COMMAND

LOG = logging.getLogger("onethrone.fleet")

CLOCKS = ("clock", "host-clock")  # orders after which a server's lines may have wrong times
EVENTS = "events"
"""The stream of what a server reports of itself."""

ANSWER_S = 10.0
"""Seconds that a host has for a fault that waited for an event, beyond the time that it waited."""

SAMPLED_BYTES = 64 << 10
"""How much of a log's end is searched for a sample line."""

PROGRAM = b"\x7fELF"
"""How a program for Linux begins."""


class Fleet:
    """The injectors and servers of one run, for as long as the block lasts; nothing of them is left after it."""

    def __init__(
        self,
        plan: Plan,
        hosts: Cluster,
        system: System,
        directory: str,
        run: RunOp,
        observer: ClusterMonitor,
    ) -> None:
        self._hosts = hosts
        self._directory = directory
        self._folders = {
            name: SharedFolder(remote, hosts.privilege[name], directory) for name, remote in hosts.remotes.items()
        }
        self._run = run
        self._observer = observer
        self._system = system
        self._life = system.lifecycle()
        self._follows = {name: system.log_parser(name) for name in hosts.remotes}
        self._sids = {name: run.ensemble[name].sid for name in hosts.remotes}
        self._sid_of = {system.identity(name): sid for name, sid in self._sids.items()}
        self._adding_group = threading.Lock()
        self._unreadable = dict.fromkeys(hosts.remotes, 0)
        self._order = {name: LineOrder() for name in hosts.remotes}
        self._bent: set[str] = set()
        """Hosts whose clock, or whose server's, was wrong: since then its lines are dated by when they appeared."""
        self.errors: list[str] = []
        """What makes the run incomplete: hosts that were lost, faults that a host could not keep up."""
        self.still_broken: list[str] = []
        """After the block: what could not be undone, in sentences that name the host."""
        self.unhealed: set[str] = set()
        """After the block: the hosts that did not confirm that they have undone everything, nor say what is left."""
        self._injectors = Injectors(
            hosts.remotes,
            f"{directory}/injector",
            lease_s=plan.nemesis.lease_s,
            privilege=hosts.privilege,
            on_lines=self._lines,
            on_event=self._event,
        )
        self._whole = PowerFaults(hosts, self._injectors, plan.nemesis.lease_s, self._died, self._revive, self._ends)
        self._witness = StatusPoller(
            system, hosts.addresses, self._sid_of, lambda name, *to: hosts.remotes[name].forward(*to), observer
        )

    def __enter__(self) -> Fleet:
        try:
            self._everywhere(lambda name: self._folders[name].make())
            self._injectors.start()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._remove()

    def _remove(self) -> None:
        self._witness.stop()
        self.still_broken += self._whole.close()
        kept = set()
        for host, answer in self._injectors.shutdown().items():
            if not answer.ok:
                LOG.warning("%s: the injector did not end in order: %s", host, answer.error)
                if not self._heal(host):
                    kept.add(host)  # its folder tells `onethrone heal` what to undo
        for problem in self.still_broken:
            self._observer.say(problem)
        if self._hosts.keep:
            return
        failed = self._everywhere(lambda name: None if name in kept else self._folders[name].remove(), raises=False)
        for host, problem in failed.items():
            self._observer.say(f"{host}: {self._directory} is left behind ({problem}); `onethrone heal` removes it")

    def _heal(self, host: str) -> bool:
        """Undo, by a command of its own, what an injector left that does not answer: its guardian may be dead, too.

        False: the run's folder has to stay there, because something is still broken or the host did not answer.
        """
        folder = SharedFolder(
            self._hosts.remotes[host], self._hosts.privilege[host], self._directory, deadline_s=leftovers.DEADLINE_S
        )
        try:
            found = json.loads(folder.run(_HEAL)) or {}
        except (*UNREACHABLE, ValueError) as error:
            LOG.warning("%s: healing it failed: %s", host, error)
            self._observer.say(
                f"{host}: its injector is lost, and it cannot be healed now. Its server runs on for two leases, or, if "
                f"injector and guardian were both killed, until `onethrone heal` ends it"
            )
            self.unhealed.add(host)
            return not isinstance(error, ConnectionLost | DeadlinePassed)  # else `heal` may get further later
        if ended := ", ".join(map(str, found.get("ended", ()))):
            self._observer.say(f"{host}: ended the server that its injector left (process {ended})")
        self.still_broken += [f"{host}: {problem}" for problem in found.get("stuck", ())]
        return not found.get("stuck")

    def _everywhere(self, do: Callable[[str], object], *, raises: bool = True) -> dict[str, str]:
        """The same on all hosts at once; what failed where, unless it `raises` (the first failure)."""
        problems: dict[str, str] = {}

        def attempt(name: str) -> None:
            try:
                do(name)
            except UNREACHABLE as error:
                if raises:
                    raise
                problems[name] = str(error)

        signals.thread_map(attempt, self._hosts.remotes, CONNECTING_AT_ONCE)
        return problems

    # ---- servers -----------------------------------------------------------------------------------------------------

    def mount_data(self, deadline_s: float, *, mapped: bool) -> None:
        """Give the data of each server a small file system of its own, which may be filled or, if `mapped`, whose disk
        may be slow or fail.  Raises HostError."""
        assert isinstance(self._life, SupportsDataDir)
        directory, data = self._directory, self._life.data
        orders = {
            name: Request(do="mount", path=f"{directory}/{data(name)}", mapped=mapped) for name in self._injectors
        }
        self._order_all(orders, deadline_s)

    def start_servers(self, deadline_s: float) -> None:
        """Put the servers' files on the hosts and start them, all at once.  Raises HostError."""
        self._everywhere(self._put_files)
        self._tail_events()
        self._order_all({name: {"do": "start", "server": self._server(name)} for name in self._injectors}, deadline_s)
        self._witness.start()

    def _tail_events(self) -> None:
        for name, injector in self._injectors.items():
            injector.tail(EVENTS, f"{self._directory}/{self._follows[name].path}")

    def _order_all(self, orders: Mapping[str, Request], deadline_s: float) -> None:
        for answer in self._injectors.send_all(orders, deadline_s).values():
            answer.expect()

    def _put_files(self, name: str) -> None:
        for path, content in self._life.files(name).items():
            mode = 0o755 if content.startswith(PROGRAM) else 0o644
            self._hosts.remotes[name].put(content, f"{self._directory}/{path}", mode)

    def prepare(self, deadline_s: float) -> bool:
        """Give the servers what they need before the run begins; False if they need nothing.  Raises HostError."""
        name, remote = next(iter(self._hosts.remotes.items()))
        command = self._life.prepare(name) if isinstance(self._life, SupportsPrepare) else ()
        if command:
            remote.run(shlex.join(command), deadline_s=deadline_s)
        return bool(command)

    def _server(self, name: str) -> dict[str, Any]:
        command = self._life.command(name)
        bendable = not self._hosts.capabilities[name].get("faketime", "unknown")
        server: dict[str, Any] = {
            "argv": list(command.argv),
            "cwd": command.cwd,
            "env": dict(command.env),
            "stdout": command.output,
            "stderr": command.output,
            "clock": "monotonic" if bendable else None,
        }
        if isinstance(self._life, SupportsStoredState):
            server["disk"] = [f"{glob.escape(self._directory)}/{path}" for path in self._life.state_files(name)]
            server["watch"] = isinstance(self._life, SupportsLiveStoredState)
        if command.clck is not None:
            server["clck"] = list(command.clck)
        if isinstance(self._life, SupportsStepDown):
            server["step_down"] = self._life.step_down(name)
        return server

    def stop_servers(self, deadline_s: float) -> None:
        """A graceful end of every server; one that does not end is killed by its injector."""
        self._witness.stop()
        for host, answer in self._injectors.request_all("stop", deadline_s, how="stop").items():
            if not answer.ok:
                LOG.warning("%s: the server did not stop in order: %s", host, answer.error)

    # ---- faults ------------------------------------------------------------------------------------------------------

    def send_all(self, orders: Mapping[str, Request], deadline_s: float) -> dict[str, Answer]:
        if any(order.get("by") == POWER_COMMAND for order in orders.values()):
            return self._whole.send_all(orders)
        self._bent |= {host for host, order in orders.items() if order["do"] in CLOCKS}
        return self._injectors.send_all(orders, deadline_s)

    def arm(self, orders: Mapping[str, Request], when: When, over: threading.Event) -> dict[str, Answer]:
        """Each host has to carry out its order when its server reports the event; see `Injectors.send_armed`."""
        self._bent |= {host for host, order in orders.items() if order["do"] in CLOCKS}
        bounds = {"nth": when.nth, "after_ms": when.after_ms, "within_s": when.within_s}
        armed = {}
        for host, order in orders.items():
            path, lines = f"{self._directory}/{self._follows[host].path}", events_of(self._system, host)[when.event]
            armed[host] = {**order, "when": {"path": path, "lines": lines, **bounds}}
        return self._injectors.send_armed(armed, when.within_s + when.after_ms / 1000 + ANSWER_S, over)

    def _died(self, host: str) -> None:
        """It has lost its power, with its server, whose last words have come."""
        self._observer.report(host, "stopped", {"how": "power"}, controller_ns=time.monotonic_ns())

    def _ends(self, host: str) -> str:
        return reboots.ends_of(self._folders[host], self._life.logs(host))

    def _revive(self, host: str, ends: str) -> None:
        """It has power again: start its injector and its server anew when it has booted.  Raises HostError."""
        path = f"{self._directory}/{self._follows[host].path}"
        kept = {EVENTS: reboots.await_boot(self._hosts.remotes[host], self._folders[host], path, ends)}
        self._put_files(host)
        self._injectors.start_again(host, kept)
        self._injectors[host].request("start", reboots.DEADLINE_S, server=self._server(host), booted=True).expect()

    # ---- what hosts say ----------------------------------------------------------------------------------------------

    def sample(self, host: str) -> str:
        """A line that shows what the host's server reports; empty if there is none.  Raises HostError."""
        follow, lines = self._follows[host], self._last_lines(host)
        return sample_line(map(follow.unwrap, lines) if isinstance(follow, SupportsUnwrap) else lines)

    def _last_lines(self, host: str) -> list[str]:
        path = shlex.quote(self._follows[host].path)
        return self._folders[host].run(f'tail -c {SAMPLED_BYTES} "$1"/{path} 2>/dev/null || true').splitlines()

    def _lines(self, host: str, stream: str, lines: list[Line]) -> None:
        for line in lines:
            if why := self._line(host, line):
                self._cannot_read(host, line if isinstance(line, str) else line["line"], why)

    def _line(self, host: str, line: Line) -> str:
        """Puts what a line says into the history.  Returns what of it cannot be, and why."""
        if not isinstance(line, str):
            return line["why"]
        try:
            said = [self._said(host, statement) for statement in self._follows[host].parse(line)]
            later_ns = self._injectors[host].boots.shift_ns
        except Exception as error:  # noqa: BLE001 - somebody else's reader: whatever it raises, it did not understand
            system = self._run.ensemble[host].system or self._run.system
            return f"the reader of {system}'s lines failed: {describe_unexpected(error)}"
        reports = (
            one if isinstance(one, str) else self._report(host, *one[:2], one[2].later(later_ns)) for one in said
        )
        return "; ".join(filter(None, reports))

    def _cannot_read(self, host: str, line: str, why: str) -> None:
        self._unreadable[host] += 1
        if self._unreadable[host] <= UNREADABLE_MAX:
            value = {"line": shown(line), "why": shown(why)}
            self._observer.report(host, "unreadable", value, controller_ns=time.monotonic_ns())

    def _said(self, host: str, statement: ServerReport) -> tuple[str, dict[str, Any], HostTime] | str:
        """The `f` and the value of the op that a statement becomes, and when it was; or why it becomes none.

        A group is written down at once, since statements that follow name it.
        """
        if isinstance(statement, UnreadableLine):
            return statement.why
        if isinstance(statement, GroupCreated):
            return self._group(statement)
        if isinstance(statement, ProcessStarted):
            self._order[host].started()
        if isinstance(statement, ReportedError):
            if statement.at is None:
                return "a complaint without a time"
            return "complaint", {"signature": statement.signature, "line": statement.line}, statement.at
        if isinstance(statement, StateReport):
            return "state", statement.value(self._sids[host], self._sid_of), statement.at
        return ("started" if isinstance(statement, ProcessStarted) else "stopped"), dict(statement.extra), statement.at

    def _group(self, made: GroupCreated) -> str:
        """The op `group` of one that is new.  Returns why it cannot be one."""
        members = [name for name in self._sids if self._system.identity(name) in made.members]
        with self._adding_group:
            if made.group in (self._run.groups or {}):
                return ""
            value = {"group": made.group, "members": members}
            refused = self._refused(Op(0, 0, "controller", "info", "group", value))  # where not, the run has it now
            if not refused:
                self._observer.group(made.group, members)
            return refused

    def _report(self, host: str, f: str, value: Any, at: HostTime, *, in_turn: bool = True) -> str:
        """One op of the host's, dated by the clock that the server read.  Returns why it cannot be one.

        `in_turn`: it came in the order of its host's clock, so its place among the host's reports is known from that.
        """
        try:
            host_ns, error_ns = self._host_time(host, at)
            controller_ns, error_ns = self._injectors[host].clock.to_controller_time(host_ns, error_ns)
        except TimeUnknown as unknown:
            return str(unknown)
        host_time = host_ns if in_turn else None
        if at.host_ns is not None and f != "starved":
            controller_ns, error_ns = self._order[host].seen(controller_ns, error_ns, in_turn)
        controller_ns, error_ns = self._order[host].placed(host_time, controller_ns, error_ns)
        refused = self._refused(Op(0, 0, host, "info", f, value, host_time, error_ns))
        if not refused:
            self._observer.report(host, f, value, controller_ns=controller_ns, host_time=host_time, error_ns=error_ns)
        return refused

    def _host_time(self, host: str, at: HostTime) -> tuple[int, int]:
        """By the host's monotonic clock, and its error bound.  Raises TimeUnknown."""
        if at.host_ns is not None:
            return at.host_ns, at.error_ns
        injector = self._injectors[host]
        if host in self._bent or at.wall_ns is None:
            since, until = max(injector.lines_window_ns[0], injector.clock.first or 0), injector.lines_window_ns[1]
            wall_ns, error_ns = (since + until) // 2, (until - since + 1) // 2 + at.error_ns
        else:
            wall_ns, error_ns = injector.wall_clock.to_host_time(at.wall_ns, at.error_ns)
        host_ns = self._order[host].line(wall_ns)
        return host_ns, error_ns + abs(host_ns - wall_ns)

    def _refused(self, op: Op) -> str:
        """Why the checkers would refuse a history with this op; empty where they would not."""
        if nests(op.value):
            return f"it nests more than {LEVELS_MAX} levels"
        try:
            parse_value(decode(encode(op)), self._run)
        except (InvalidValue, OverflowError, TypeError, UnicodeEncodeError, *JSON_ERRORS) as problem:
            return str(problem)
        return ""

    def _event(self, host: str, event: dict[str, Any]) -> None:
        """What the injector itself noticed: a server's end, a flap's toggle, a healing, or that it is lost."""
        name = event["event"]
        if name == STOOD_STILL:
            self._stood_still(host, event["since"], event["until"], event["lost_ns"])
            return
        problem = _HARM.get(name, "").format(**event)
        if name in ("lost", "missed"):
            self._harm(host, problem)
            if name == "lost":
                self._observer.lost(host)
            return
        if problem and not (name == "healed" and event.get("why") != "lease"):
            self._harm(host, problem)
        if name == "stored":
            self._stored(host, event)
            return
        if name == "disk-failed":
            self._observer.say(f"{host}: what its server left on the disk is not judged: {event['error']}")
            return
        if name == "stopped":
            self._order[host].stopped(event["host_time"])
        value = {key: what for key, what in event.items() if key not in ("event", "seq", "host_time", "sent", "wall")}
        # That a host is starved shows only later, when other reports have come: so it is dated back.  No server of
        # this run was there before the controller was first heard.
        starved = name == "starved"
        first = self._injectors[host].clock.first or 0
        at = max(event["host_time"], first) if starved or name == "recovered" else event["host_time"]
        if why := self._report(host, name, value, HostTime(at), in_turn=not starved):
            self._harm(host, f"the event {name!r} of its injector is not in the history: {why}")

    def _stood_still(self, host: str, since: int, until: int, lost_ns: int) -> None:
        """Its processes did not get the processor meanwhile, whatever its own injector thinks."""
        self._observer.say(f"{host} stood still for {lost_ns / 1e9:.1f} s")
        self._observer.report(host, "starved", {"late_ns": lost_ns, "stood_still": True}, controller_ns=since)
        recovered = {"longest_ns": lost_ns, "lasted_ns": until - since, "stood_still": True}
        self._observer.report(host, "recovered", recovered, controller_ns=until)

    def _stored(self, host: str, event: dict[str, Any]) -> None:
        """The files of a server, as they were `host_time` and later.  If it has ended, no other process has begun."""
        assert isinstance(self._life, SupportsStoredState)
        running = event.get("running", False)
        try:
            files = {
                path.removeprefix(f"{self._directory}/"): base64.b64decode(content)
                for path, content in event["files"].items()
            }
            reader = (
                self._life.parse_changed_files
                if running and isinstance(self._life, SupportsLiveStoredState)
                else self._life.parse_state_files
            )
            found = list(reader(host, files))
        except Exception as error:  # noqa: BLE001 - somebody else's reader, as of lines
            self._harm(host, f"the reader of {self._run.system}'s disks failed: {describe_unexpected(error)}")
            return
        for stored in found:
            if stored.group is not None and stored.group not in (self._run.groups or {}):
                continue  # its server has said nothing of it yet that could be compared
            at = HostTime(event["host_time"])  # lines that were written before may come after it while it runs
            why = self._report(host, "stored", stored.value(self._sid_of), at, in_turn=not running)
            if why:
                self._harm(host, f"what its server left on the disk is not in the history: {why}")

    def _harm(self, host: str, problem: str) -> None:
        self.errors.append(f"{host}: {problem}")
        self._observer.say(f"{host}: {problem}")

    def drain(self, deadline_s: float) -> dict[str, dict[str, int | None]]:
        """By host: how many events it holds, and how many arrived; null where nobody knows."""
        until = time.monotonic() + deadline_s
        counts: dict[str, dict[str, int | None]] = {}
        for host, injector in self._injectors.items():
            try:
                found = injector.drain(max(1.0, until - time.monotonic()))[EVENTS]
            except (HostError, KeyError) as error:
                LOG.warning("%s: its events could not be counted: %s", host, error)
                counts[host] = {"sent": None}
            else:
                counts[host] = {"sent": found["sent"]}
            # Lines are received together when all of them were used; of a host that was lost meanwhile, some were.
            counts[host]["received"] = max(0, injector.received.get(EVENTS, 0) - self._unreadable[host])
        return counts

    def inspect(self, folders: Mapping[str, Path], deadline_s: float) -> None:
        """Fetch what the servers left on their disks, if their system looks at it; what it finds is history, too."""
        life = self._life
        if not isinstance(life, SupportsInspection):
            return
        kept = {host: folder / "data" for host, folder in folders.items()}

        def fetch(name: str) -> None:
            self._folders[name].chown_to_login()
            if folder := life.inspection_dir(name):
                data_folder.fetch(self._hosts.remotes[name], f"{self._directory}/{folder}", kept[name], deadline_s)

        missing = self._everywhere(fetch, raises=False)
        for host, problem in missing.items():
            self._observer.say(f"{host}: the data of its server is not looked at: {problem}")
        try:
            for host, found in life.inspect({host: folder for host, folder in kept.items() if folder.is_dir()}):
                value = {"signature": found.signature, "line": found.line, "count": found.count}
                self._observer.report(host, "complaint", value, controller_ns=time.monotonic_ns())
        except HarnessError:
            raise
        except Exception as error:  # noqa: BLE001 - somebody else's reader, of files that may hold anything
            self._observer.say(f"the servers' data cannot be looked at: {describe_unexpected(error)}")

    def collect(self, folders: Mapping[str, Path], deadline_s: float) -> list[str]:
        """Fetch every host's logs and journal into its folder; what could not be fetched, and why."""
        began = time.monotonic()
        problems: list[str] = []

        def fetch(name: str) -> None:
            self._folders[name].chown_to_login()
            for log in self._life.logs(name):
                left_s = max(1.0, deadline_s - (time.monotonic() - began) / self._injectors[name].slowness)
                try:
                    self._hosts.remotes[name].get(f"{self._directory}/{log}", folders[name] / log, deadline_s=left_s)
                except UNREACHABLE as error:
                    problems.append(f"{log} of {name} could not be fetched: {error}")

        nothing = self._everywhere(fetch, raises=False)
        return problems + [f"no log of {name} could be fetched: {why}" for name, why in nothing.items()]


_HEAL = f'python3 "$1/injector/{ARCHIVE}" heal --dir "$1/injector" --slowness "$ONETHRONE_SLOWNESS"'

_HARM = {
    "lost": "it is lost: {reason}",
    "missed": "the controller lost {count} of its injector's events",
    "healed": "its injector heard nothing from the controller for a lease, and undid every fault",
    **dict.fromkeys(("flap-failed", "strobe-failed", "drift-failed"), "{fault}: {error}"),
    "tail-failed": "its {stream} cannot be read: {error}",
}
"""Events after which a run is not what its plan says, and what they mean."""
