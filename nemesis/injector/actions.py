"""Actions: what faults do to this host.  There is one class for each request (`do`) that starts a fault.

The model.  A kind of fault builds requests (`FaultType.requests`), and an action applies them.  For each fault an
action holds something here: firewall rules, servers that are down or paused, a skewed clock.  An action registers
itself under its `do`, and several kinds may share one.  Every request has `do` and `fault`; the docstring of each
action lists the other fields.  The rules:

1.  `apply` returns the evidence once it has read back that the fault is in effect.  Before it changes anything, it
    sends the watchdog what would have to be undone.
2.  If `apply` raises Refused, the caller undoes the fault.
3.  Every action's `undo` is called for every fault.  It returns what it verified, or nothing if the fault held nothing.
    It lists the fault in `faults` until it has read back that the fault is gone.  Otherwise a second try would find
    nothing to undo, and report success.
4.  Whatever a second fault holds too stays held.
5.  Every wait is a `yield` of seconds, so the daemon can serve other requests meanwhile.
6.  A server may exit because it cannot write.  It is restarted when the last fault of its disk is over.

Example: `PauseAction` stops the server in `apply` and resumes it in `undo`.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Generator
from typing import Any, Callable, ClassVar

from onethrone.nemesis.injector import capabilities, linux
from onethrone.nemesis.injector.clock import clocks, wall_clock
from onethrone.nemesis.injector.data_faults import DataFaults
from onethrone.nemesis.injector.deadlines import DEADLINES
from onethrone.nemesis.injector.disk.syncs import Syncs, untrapped_ways
from onethrone.nemesis.injector.disk.volume import Volume
from onethrone.nemesis.injector.errors import Indeterminate, Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.network import net, packet_queues, tcp_retries
from onethrone.nemesis.injector.network.addresses import check_book, check_home, mac_of
from onethrone.nemesis.injector.network.delay_line import BACKEND, LOOPBACK, Impairment, Line, free_number
from onethrone.nemesis.injector.server import releases
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess, check_definition
from onethrone.nemesis.injector.server.programs import HeldProgram
from onethrone.nemesis.injector.server.throttle import Throttle

POWER_OFF_S = 3.0
"""Seconds from the start of a power cut to its kill, on a busy host.  Syncs go on after that, should it have failed."""
CLOCK_GAP_S = 0.06
"""Seconds between the two readings that measure a clock's rate: much longer than the error of a reading."""
STEP_DOWN_S = 5.0
"""Maximum seconds for a server to answer a request to step down, unless its definition has `step_down_s`."""
ANSWER_BYTES = 400
"""Maximum bytes of that answer in the evidence."""
DRIFT_STEP_S = 0.05
"""Seconds between two steps of a host's clock that drifts."""
DRIFT_VERIFY_S = 0.25
"""Seconds until a drift is read back."""
CLOCK_RETRY_S = 5.0
"""Maximum seconds to retry for two readings between which no other fault changes the clock."""
CLOCK_SEARCH_S = 0.1
"""Seconds between two searches for new processes, whose vDSO does not have the skew yet."""
RELEASE_S = 8.0
"""Maximum seconds from the start of an upgraded server until one of its processes runs the new release."""
IMPORTS_S = 1.0
"""Seconds after which the search path of a Python is evidence enough of that."""
LINE_CHECK_S = 0.1
"""Seconds between two checks of whether a delay line still works."""
FILL_S = 2.0
"""Maximum seconds to retry filling the disk, which fails if the server writes at that instant."""
EXIT_S = 1.0
"""Seconds that a server gets to exit after its syncs failed.  Without the wait, it might exit just after the fault."""
NAME_CACHE_S = 45.0
"""Seconds for which a server may still exit after its own name was wrong: a hung lookup, and the JVM's cache."""

Handler = Callable[[dict[str, Any]], Operation]

ACTIONS: dict[str, type[Action]] = {}
"""By the request's `do`, in the order of their definitions."""


class Action:
    """One way to inject a fault on this host, and to undo it.  Subclasses set `do`, and define `apply` and `undo`."""

    do: ClassVar[str]
    """The request that it applies."""
    undo_stage: ClassVar[int] = 0
    """Actions are undone by stage, and within a stage in the order of their definitions: the network comes first."""

    def __init_subclass__(cls) -> None:
        missing = [] if "do" in vars(cls) else ["do"]
        missing += [name for name in ("apply", "undo") if getattr(cls, name) is getattr(Action, name)]
        if missing:
            raise TypeError("the action %s does not define %s" % (cls.__name__, ", ".join(missing)))
        if ACTIONS.setdefault(cls.do, cls) is not cls:
            raise TypeError("%s and %s both handle %r" % (ACTIONS[cls.do].__name__, cls.__name__, cls.do))

    def __init__(self, host: Host) -> None:
        self.host = host
        self.held: dict[str, Any] = {}
        """What each fault holds, by its id.  An action that keeps this elsewhere overrides `faults`."""

    def apply(self, request: dict[str, Any]) -> Operation:
        """Inject the fault, verify it, and return the evidence.  Raises Refused."""
        raise NotImplementedError

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Release what the fault holds, and read back that it is gone.  Raises Refused if that cannot be confirmed.

        `retry` is true if an earlier undo of this fault has failed.
        """
        raise NotImplementedError

    def faults(self) -> set[str]:
        """The ids of the faults that hold something, or whose undo has not been confirmed yet."""
        return set(self.held)

    def heal(self) -> Operation:
        """Undo all faults, but start no server: an action whose `undo` starts one overrides this.  Raises Refused."""
        problems = []
        for fault_id in sorted(self.faults()):
            try:
                yield from self.undo(fault_id, False)
            except (Refused, OSError) as error:
                problems.append(str(error))
        return _raise_problems(problems)

    def other_requests(self) -> dict[str, Handler]:
        """Its requests that start no fault, such as its preparation (`Backend.prepare`), by their `do`."""
        return {}


class NetAction(Action):
    """Packets to or from some addresses are dropped, lost or delayed.

    links     {address: what}
              what comes from there:  {"drop": true}, {"refuse": true}, {"loss_percent": 5}, {"bytes_per_s": 1000}
              what goes there:        {"slow": {"bytes_per_s"}}, {"delay": {"delay_ms", "jitter_ms"}}, {"hold": {}},
                                      {"reorder": {"percent", "delay_ms"}}, {"duplicate" or "corrupt": {"percent"}}
    flap      {"cut_ms", "whole_ms"}: the fault comes and goes
    routed    [address]: it is refused if there is no route to one of them
    port      only what goes to or comes from that port
    clients   {"ports", "spared": [address], "user"}: nobody else reaches these ports
    backend   "delay-line": a line does to all links what the first one says (`nemesis.injector.network.delay_line`).
              With `clients`, it does what their "link" says, and nobody is cut off.  With `only_data`, TCP itself is
              spared
    """

    do = "net"

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._toggles: dict[str, list[int]] = {}
        self._lines: dict[str, Line] = {}
        self._impaired_since = 0.0
        """When this host last had no fault of the network, by `time.monotonic`."""

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, port = request["fault"], net.check_port(request["port"]) if "port" in request else 0
        clients = net.check_clients(request["clients"]) if "clients" in request else None
        links = {} if clients and not request.get("links") else net.check_links(request.get("links"))
        flap = request.get("flap")
        if flap is not None:
            periods = [flap.get(name) if isinstance(flap, dict) else None for name in ("cut_ms", "whole_ms")]
            if not all(isinstance(ms, (int, float)) and 10 <= ms <= 60_000 for ms in periods):
                raise Refused("flap: cut_ms and whole_ms must be between 10 and 60000")
        yield from ()
        rules = self.host.rules
        packet_queues.check_routes([rules.address_of(home) for home in links if home in request.get("routed", ())])
        fault = net.NetFault(links, port=port, clients=clients)
        if not self.host.rules.faults:
            self._impaired_since = time.monotonic()
        if request.get("backend") == BACKEND:
            fault = fault._replace(line=self._start_line(request, fault))
        else:
            fault = fault._replace(links=self._with_queues(fault_id, links))
        verified = set_net(self.host, fault_id, fault)
        if "backend" in request:
            verified["backend"] = request["backend"]
        net.abort_refused(fault.following(rules.book).links, rules.control, port)
        if moved := {rules.book[home]: mac_of(home) for home in links if home in rules.book}:
            verified["moved_peers"] = moved
        if clients:
            verified["ports"] = clients.ports
        if fault_id in self.host.queues.faults:
            verified["queues"] = len(self.host.queues.faults[fault_id])
        if flap is not None:
            self._toggles[fault_id] = [time.monotonic_ns()]
            self.host.later(flap["cut_ms"] / 1000, lambda: self._toggle(fault_id, flap))
        return verified

    def _start_line(self, request: dict[str, Any], fault: net.NetFault) -> Line:
        link = request["clients"].get("link", {}) if fault.clients else next(iter(fault.links.values()))
        impairment = Impairment.of(link, bool(request.get("only_data")))
        peers = [*fault.links, *(fault.clients.spared_addresses if fault.clients else ())]
        peers = [self.host.rules.address_of(home) for home in peers]
        devices = {*map(packet_queues.device_to, peers), LOOPBACK} - ({""} if fault.clients else {"", LOOPBACK})
        if not devices:
            raise Refused("there is no route to %s" % ", ".join(peers))
        line = self._lines[request["fault"]] = Line(free_number([*self._lines.values()]), sorted(devices), impairment)
        self._watch_line(request["fault"], line)
        return line

    def _watch_line(self, fault_id: str, line: Line) -> None:
        """A line's timer.  The rules of a broken line would drop every packet, so they go."""
        if self._lines.get(fault_id) is not line:
            return
        if not line.error:
            self.host.later(LINE_CHECK_S, lambda: self._watch_line(fault_id, line))
            return
        self.host.notify("line-failed", fault=fault_id, error=line.error)
        with contextlib.suppress(Refused):  # the end of the fault tries again
            self.host.rules.set(fault_id, None)

    def _stop_line(self, fault_id: str) -> dict[str, Any]:
        evidence = self._lines[fault_id].stop()
        del self._lines[fault_id]
        return evidence

    def _with_queues(self, fault_id: str, links: dict[str, net.Link]) -> dict[str, net.Link]:
        """The links, where each one that needs a queue is replaced by the class of a new queue."""
        homes = {self.host.rules.address_of(home): home for home in links}
        slow = {address: links[home] for address, home in homes.items() if set(links[home]) & set(packet_queues.VERBS)}
        if not slow:
            return links
        planned = self.host.queues.plan(slow)
        self.host.update_watchdog(table=True, devices=[queue.device for queue in planned.values()])
        self.host.queues.add(fault_id, planned)
        others = {home: links[home] for address, home in homes.items() if address not in slow}
        return {**others, **{homes[address]: {"class": queue.classid} for address, queue in planned.items()}}

    def _toggle(self, fault_id: str, flap: dict[str, float]) -> None:
        """The timer of a flap: cuts or restores the links, until the fault is undone."""
        fault = self.host.rules.faults.get(fault_id)
        if fault is None or fault_id not in self._toggles:
            return
        try:
            self.host.rules.set(fault_id, fault._replace(cut=not fault.cut))
        except Refused as error:
            self.host.notify("flap-failed", fault=fault_id, error=str(error))
            return
        self._toggles[fault_id].append(time.monotonic_ns())
        self.host.notify("toggle", fault=fault_id, cut=not fault.cut)
        self.host.later(flap["whole_ms" if fault.cut else "cut_ms"] / 1000, lambda: self._toggle(fault_id, flap))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        yield from ()
        verified: dict[str, Any] = {}
        if fault_id in self.host.rules.faults:
            addresses = map(self.host.rules.address_of, self.host.rules.faults[fault_id].links)
            verified.update(self.host.rules.set(fault_id, None))
            # TCP waits no longer than it has failed, and the kernel takes 20 ms to list its connections.
            may_back_off = time.monotonic() - self._impaired_since > tcp_retries.REPORTED_MIN_MS / 2000
            if may_back_off and (silent := tcp_retries.long_backoffs(addresses)):
                verified["silent_ms"] = silent
        if fault_id in self._lines:
            verified.pop("bytes", None)  # no rule counts a line's packets
            verified.update(self._stop_line(fault_id))
        if fault_id in self.host.queues.faults:
            self.host.queues.remove(fault_id)
            verified["queues"] = 0
        toggles = self._toggles.pop(fault_id, None)
        if toggles is not None:
            verified["toggles"] = len(toggles)
        return verified

    def faults(self) -> set[str]:
        return {*self.host.rules.faults, *self.host.queues.faults, *self._lines}

    def heal(self) -> Operation:
        yield from ()
        self._toggles = {}
        problems = []
        for heal in (self.host.rules.heal, self.host.queues.heal):
            try:
                heal()
            except Refused as error:
                problems.append(str(error))
        for fault_id in set(self._lines).difference(self.host.rules.faults):
            self._stop_line(fault_id)
        return _raise_problems(problems)


class DnsAction(Action):
    """Lookups of the names of `hosts` get a wrong `answer` here (`nemesis.injector.network.resolver`).

    A slow answer needs `delay_s`, and a stale one `addresses` ({host: address}).  If this host is one of the
    hosts, its server may exit because it cannot bind its name.  It is then restarted, as a supervisor would do.

    The request `names` starts no fault.  It sets `names` ({name: [host]}) and `addresses` ({host: address}), and keeps
    the records that it does not mention.
    """

    do = "dns"

    def other_requests(self) -> dict[str, Handler]:
        return {"names": self._set_records}

    def _set_records(self, request: dict[str, Any]) -> Operation:
        self.host.names.claim()
        self.host.update_watchdog()
        return (yield from self.host.names.set_records(request))

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, names = request["fault"], self.host.names
        names.claim()
        self.held[fault_id] = is_own = names.includes_this_host(request)
        self.host.undo_commands.setdefault(fault_id, []).append(["rm", "-f", *names.files_of(fault_id)])
        self.host.update_watchdog()
        for server in self.host.servers.values() if is_own else ():
            server.restarts_until = math.inf
        if isinstance(homes := request.get("addresses"), dict):
            request = {**request, "addresses": {host: self.host.rules.address_of(str(homes[host])) for host in homes}}
        return (yield from names.begin(fault_id, request))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        if fault_id not in self.held:
            return {}
        verified = yield from self.host.names.undo(fault_id)
        if self.held.pop(fault_id, False) and not any(self.held.values()):
            for server in self.host.servers.values():
                server.restarts_until = time.monotonic() + NAME_CACHE_S
                server.restart_at = server.restart_at and time.monotonic()
        return verified


class ClockAction(Action):
    """The server's clock jumps, drifts, strobes or freezes: `change`, and `offset_ms`, `rate` or `period_ms`."""

    do = "clock"

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, server = request["fault"], self.host.server(request)
        if server.clock is None:
            raise Refused("%s was started without support for clock skew (server: clock)" % server.name)
        change: dict[str, Any] = {
            name: request[name] for name in ("change", "offset_ms", "rate", "period_ms") if name in request
        }
        server.clock.set(fault_id, change, server.own_members())
        self.held[fault_id] = server
        self.host.update_watchdog()
        if not server.clock.is_watched:
            server.clock.is_watched = True
            self.host.later(CLOCK_SEARCH_S, lambda: self._watch(server))
        if change["change"] == "strobe":
            self.host.later(change["period_ms"] / 1000, lambda: self._strobe(server, fault_id, change["period_ms"]))
        return (yield from self._read_clock(server))

    def _watch(self, server: ServerProcess) -> None:
        """The timer that skews new processes during a fault, and looks for waits that hang through our doing."""
        clock = server.clock
        assert clock is not None
        if clock.faults:
            server.spread_skew()
        for process, skewed in clock.processes.items():
            if skewed.newly_escaped():
                self.host.notify("wait-escaped", program=linux.program_name(process.pid))
        clock.is_watched = bool(clock.faults or clock.skew.kept) and self.host.servers.get(server.name) is server
        if clock.is_watched:
            self.host.later(CLOCK_SEARCH_S, lambda: self._watch(server))

    def _strobe(self, server: ServerProcess, fault_id: str, period_ms: float) -> None:
        """A strobe's timer: leap and stop again; ends with the fault."""
        clock = server.clock
        if clock is None or fault_id not in clock.faults:
            return
        try:
            if clock.strobe_ms() == period_ms:
                clock.leap()
                server.spread_skew()
        except (Refused, OSError) as error:
            self.host.notify("strobe-failed", fault=fault_id, error=str(error))
            return
        self.host.later(period_ms / 1000, lambda: self._strobe(server, fault_id, period_ms))

    def _read_clock(self, server: ServerProcess) -> Operation:
        """Put the skew in force, and read it from the server's own clock or a probe's.  Raises Refused."""
        clock, until = server.clock, time.monotonic() + DEADLINES.scaled(CLOCK_RETRY_S)
        assert clock is not None
        while True:
            if missed := (yield from _spread_skew(server)):
                return {"skewed_when_resumed": missed}
            proc, faults = server.proc, list(clock.faults)
            skewed = next((process for process, own in clock.processes.items() if own.is_skewed), None)
            if proc is None or skewed is None:
                return {"pid": None, "down": True}
            address = server.definition.get("clck")
            readings = None
            if address and not server.paused:
                readings = yield from _query_clock(address)
            source = "the server" if readings else "a probe"
            try:
                readings = readings or (yield from clocks.probe(skewed, CLOCK_GAP_S))
            except ProcessLookupError:
                if time.monotonic() > until:
                    raise Refused("the server's processes exit too quickly for their clocks to be read") from None
                continue
            # Another fault that begins or ends between the readings makes them a rate that nobody asked for.
            unchanged = list(clock.faults) == faults and server.proc == proc
            if unchanged or time.monotonic() > until:
                return {"pid": proc.pid, **clocks.verify_readings(readings, clock, source)}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        server = self.held.get(fault_id)
        if server is None:
            return {}
        server.clock.undo(fault_id)
        verified = yield from self._read_clock(server)
        # The reading is of one process.  The others, and daemons that have inherited the skew, are checked here.
        server.clock.confirm([process for tree in server.trees for process in tree.members(helpers=True)])
        self.held.pop(fault_id, None)
        return {"clock": verified}


class HostClockAction(Action):
    """The host's own wall clock jumps or drifts: `change`, and `offset_ms` or `rate`."""

    do = "host-clock"

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, clock, shift = request["fault"], self.host.clock, wall_clock.shift_of(request)
        if reason := capabilities.why_clock_is_shared():
            raise Refused(reason)
        clock.add(fault_id, shift)
        self.held[fault_id] = shift
        self.host.update_watchdog()
        verified = clock.apply()
        if shift.rate != 1:
            self._drift(fault_id)
            yield DRIFT_VERIFY_S
            verified["ahead_later_ms"] = clock.apply()["ahead_ms"]
        return verified

    def _drift(self, fault_id: str) -> None:
        """A drift's timer: the next step; ends with the fault."""
        if fault_id not in self.host.clock.faults:
            return
        try:
            self.host.clock.apply()
        except Refused as error:
            self.host.notify("drift-failed", fault=fault_id, error=str(error))
            return
        self.host.later(DRIFT_STEP_S, lambda: self._drift(fault_id))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        yield from ()
        if fault_id not in self.held:
            return {}
        self.host.clock.faults.pop(fault_id, None)
        verified = self.host.clock.apply()
        del self.held[fault_id]
        return verified


class PauseAction(Action):
    """Every process of the server is stopped with SIGSTOP, or only those with the name `process`."""

    do = "pause"

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, server = request["fault"], self.host.server(request)
        if "process" in request:
            self.held[fault_id] = server
            return (yield from _hold_program(self.host, request, signal.SIGSTOP))
        server.paused.add(fault_id)
        self.host.update_watchdog()
        verified = yield from server.pause()
        if server.attached:  # what the pause has found must be resumed even if its parent is gone by then
            self.host.update_watchdog()
        return verified

    def undo(self, fault_id: str, retry: bool) -> Operation:
        for server in self.host.servers.values():
            if fault_id in server.paused:  # also by a power cut that failed before its kill
                self.held[fault_id] = server
        if fault_id not in self.held:
            return {}
        target: ServerProcess = self.held[fault_id]
        target.paused.discard(fault_id)
        target.halted.pop(fault_id, None)
        verified = yield from target.resume()
        self.held.pop(fault_id, None)
        return verified

    def faults(self) -> set[str]:
        return {fault for server in self.host.servers.values() for fault in server.paused}.union(self.held)


def _hold_program(host: Host, request: dict[str, Any], number: int) -> Operation:
    return HeldProgram(host.server(request), request, number, host.later, host.update_watchdog).start()


class ThrottleAction(Action):
    """The server runs for only `percent` of each `period_ms` (`nemesis.injector.server.throttle`)."""

    do = "throttle"

    def apply(self, request: dict[str, Any]) -> Operation:
        throttle = Throttle(self.host.server(request), request, self.host.later, self.host.update_watchdog)
        self.held[request["fault"]] = throttle
        return (yield from throttle.start())

    def undo(self, fault_id: str, retry: bool) -> Operation:
        throttle = self.held.get(fault_id)
        if throttle is None:
            return {}
        measured = throttle.end()
        verified = yield from throttle.server.resume()
        self.held.pop(fault_id, None)
        return {**verified, **measured}


class KillAction(Action):
    """The server is killed, or with `how` "stop" stopped gracefully.  With `isolate`, the host is cut off first.

    With `process`, only the processes of that name are killed.  Only the server knows how to start them, so the end of
    the fault restarts all of it.
    """

    do = "kill"
    undo_stage = 1  # servers start when all else is undone

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, how = request["fault"], request.get("how", "kill")
        if how not in ("kill", "stop"):
            raise Refused("how: %r is neither kill nor stop" % (how,))
        server = self.host.server(request)
        verified: dict[str, Any] = {}
        if request.get("isolate"):
            verified.update(set_net(self.host, fault_id, net.NetFault({}, isolate=True)))
        if "process" in request and server.attached:
            raise Refused("a single program of an attached server can be paused, but not killed")
        server.down.add(fault_id)
        if "process" in request:
            return (yield from server.lose_program(_hold_program(self.host, request, signal.SIGKILL)))
        if server.attached:
            self.host.update_watchdog()
        verified.update((yield from server.kill(how)))
        self.host.update_watchdog()
        return verified

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """The server starts into a healed network, because `NetAction` has already undone the isolation.

        If it does not come up, the fault still holds it down, so that undoing it again tries again.
        """
        verified: dict[str, Any] = {}
        for server in self.host.servers.values():
            if fault_id in server.down:
                if fault_id in server.halted:
                    yield from server.kill("kill")
                    server.halted.pop(fault_id, None)
                server.down.discard(fault_id)
                if server.should_run:
                    try:
                        verified.update((yield from self.host.bring_up(server)))
                    except (Refused, OSError):
                        server.down.add(fault_id)
                        raise
        return verified

    def faults(self) -> set[str]:
        return {fault for server in self.host.servers.values() for fault in server.down}

    def heal(self) -> Operation:
        """Start attached servers.  One of ours stays down, as nobody would watch it, so its fault remains in force."""
        problems = []
        for server in self.host.servers.values():
            if server.down and server.attached:
                holders = set(server.down)
                server.down.clear()
                try:
                    yield from self.host.bring_up(server)
                except (Refused, OSError) as error:
                    server.down.update(holders)
                    problems.append(str(error))
        return _raise_problems(problems)


class MoveAction(Action):
    """The server is killed, and the host is cut off until it has another address (`harness.runs.faults.moves`).

    The request has the host's `home` address.  The fault holds the server down, so `KillAction` starts it, unless the
    request `arrive` has done so earlier.  The request `addresses` starts no fault.  It has the `book`
    (`nemesis.injector.network.addresses`), all `addresses` by host, `home`, and the server's `files`.
    """

    do = "move"

    def other_requests(self) -> dict[str, Handler]:
        return {"addresses": self._follow, "arrive": self._arrive}

    def apply(self, request: dict[str, Any]) -> Operation:
        """The kill comes first, so that the peers see their connections end."""
        fault_id, server = request["fault"], self.host.server(request)
        if server.attached:
            raise Refused("Onethrone never changes the address of an attached server's host")
        check_home(request.get("home"))
        server.down.add(fault_id)
        self.held[fault_id] = server
        verified = yield from server.kill("kill")
        return {**verified, **set_net(self.host, fault_id, net.NetFault({}, isolate=True))}

    def _follow(self, request: dict[str, Any]) -> Operation:
        book, home, own = check_book(request.get("book")), request.get("home"), self.host.address
        self.host.rules.follow(book)
        if home in book and book[home] != own.current:
            own.files = request.get("files", [])
            own.move(home, book[home])
            self.host.notify("address", address=own.current)
        self.host.names.claim()
        self.host.update_watchdog()
        yield from self.host.names.set_records({"addresses": request.get("addresses")})
        return {"address": own.current or home}

    def _arrive(self, request: dict[str, Any]) -> Operation:
        fault_id = request["fault"]
        if fault_id not in self.held:
            raise Refused("fault %s is not active on this host" % fault_id)
        server = self.held[fault_id]
        self.host.address.announce()
        self.host.rules.set(fault_id, None)
        server.down.discard(fault_id)
        try:
            return (yield from self.host.bring_up(server))
        except (Refused, OSError):
            server.down.add(fault_id)  # the end of the fault tries again
            raise

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """In a swap, the other host may have answered for our address after we first announced it."""
        yield from ()
        if fault_id not in self.held:
            return {}
        self.host.address.announce()
        del self.held[fault_id]
        return {"address": self.host.address.current} if self.host.address.current else {}


class PowerCutAction(Action):
    """The host is cut off.  Its server is killed and loses what it has not synced (`nemesis.injector.disk.unsynced`).

    The fault holds the server down, so `KillAction` starts it.
    """

    do = "power-off"

    def other_requests(self) -> dict[str, Handler]:
        return {"sync-data": lambda request: self._supervisor(request).ask("sync-data")}

    def _supervisor(self, request: dict[str, Any]) -> Syncs:
        server = self.host.server(request)
        if server.syncs is None or not server.syncs.has_snapshots:
            raise Refused("%s was started without tracking of unsynced writes (server: syncs)" % server.name)
        return server.syncs

    def apply(self, request: dict[str, Any]) -> Operation:
        fault_id, server = request["fault"], self.host.server(request)
        is_resting = server.syncs is None and server.definition.get("syncs")  # it has not joined yet, or has left
        supervisor = None if is_resting else self._supervisor(request)
        if supervisor and server.sync_faults:  # a held sync would complete even though its server is stopped
            yield from supervisor.ask("power-off", within_s=DEADLINES.scaled(POWER_OFF_S))
        server.paused.add(fault_id)  # or it would sync its last writes while the firewall is set
        server.tree.signal(signal.SIGSTOP)
        verified = set_net(self.host, fault_id, net.NetFault({}, isolate=True))
        server.down.add(fault_id)
        server.paused.discard(fault_id)
        try:
            verified.update((yield from server.kill("kill")))
            self.host.update_watchdog()
            if supervisor is None:
                return {**verified, "backend": "snapshots", "lost_bytes": 0, "lost_files": 0}
            server.data_changed = True
            loss = yield from supervisor.ask("lose")
            if "error" in loss:
                raise Refused(loss["error"])
        except (Refused, OSError) as error:
            raise Indeterminate("%s; the server had already been killed" % error) from None
        server.report_disk()
        return {**verified, "backend": "snapshots", **loss}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        yield from ()
        return {}


class UpgradeAction(Action):
    """The server is stopped, and another release takes its place (`nemesis.injector.server.releases`).

    The request has `version`, `server`, `files` ({path: source}), `symlinks` ({path: target}) and `marks` ([path]).
    The fault holds the server down, so `KillAction` starts it.  The release stays: its data may not suit the old one.
    """

    do = "upgrade"
    undo_stage = 2

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._latest: dict[str, Any] = {}
        """The request whose release is in place."""

    def apply(self, request: dict[str, Any]) -> Operation:
        server, definition = self.host.server(request), check_definition(request.get("server"))
        if server.attached:
            raise Refused("Onethrone never upgrades or downgrades an attached server")
        releases.check(request)
        server.down.add(request["fault"])
        verified = yield from server.kill("stop")
        self.host.update_watchdog()
        try:
            replaced = releases.switch(request)
        except OSError as error:
            raise Indeterminate("release %s was only partly installed: %s" % (request["version"], error)) from None
        server.definition, self._latest = definition, request
        self.held[request["fault"]] = server
        self.host.notify("upgraded", version=request["version"])
        return {**verified, "version": request["version"], "replaced": replaced}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Verifies which release runs, unless another fault keeps the server from running."""
        server, until = self.held.get(fault_id), time.monotonic() + DEADLINES.scaled(RELEASE_S)
        if server is None:
            return {}
        if retry:
            yield from restart_exited(self.host)
        mark, imports_from = None, time.monotonic() + DEADLINES.scaled(IMPORTS_S)
        while mark is None and server.should_run and not (server.down or server.paused):
            if server.proc is None:
                raise Refused("release %s exited right after it started; see its log" % self._latest["version"])
            if time.monotonic() > until:
                raise Refused("none of the server's processes is running release %s" % self._latest["version"])
            mark = releases.mark_in_use(server.pids(), self._latest["marks"], time.monotonic() > imports_from)
            yield 0.0 if mark else 0.02
        self.held.pop(fault_id, None)
        return {"version": self._latest["version"], "runs": mark}

    def heal(self) -> Operation:
        yield from ()
        self.held.clear()
        return {}


class StepDownAction(Action):
    """The server is asked to give up its leadership, by its definition's `step_down`.  This holds nothing."""

    do = "step-down"

    def apply(self, request: dict[str, Any]) -> Operation:
        server = self.host.server(request)
        command = server.definition.get("step_down")
        if not command:
            raise Refused("the server has no step-down command")
        if server.proc is None:
            return {"pid": None, "down": True}
        with tempfile.TemporaryFile() as output:
            try:
                process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            except OSError as error:
                raise Refused("cannot run %s: %s" % (command[0], error)) from None
            until = time.monotonic() + DEADLINES.scaled(server.definition.get("step_down_s", STEP_DOWN_S))
            while process.poll() is None and time.monotonic() < until:
                yield 0.005
            if process.poll() is None:
                process.kill()
                process.wait()
                return {"answer": None}  # it may be paused, and receive the request later
            output.seek(0)
            answer = output.read(ANSWER_BYTES).decode("utf-8", "replace").strip()
        if process.returncode != 0:
            raise Refused(answer or "%s: exit status %d" % (command[0], process.returncode))
        return {"answer": answer}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        yield from ()
        return {}


class DiskFullAction(Action):
    """The file system of the server's data is full."""

    do = "fill"

    def other_requests(self) -> dict[str, Handler]:
        return {"mount": self._mount}

    def _mount(self, request: dict[str, Any]) -> Operation:
        """Mount a small file system in memory at `path`."""
        yield from ()
        self.host.volume = Volume(_absolute_path(request))
        self.host.update_watchdog()
        self.host.volume.mount()
        return {"free_bytes": self.host.volume.free_bytes()}

    def apply(self, request: dict[str, Any]) -> Operation:
        volume, until = self.host.volume, time.monotonic() + DEADLINES.scaled(FILL_S)
        if volume is None:
            raise Refused("the server's data is on the host's real disk, which Onethrone never fills")
        self.held[request["fault"]] = volume
        while True:
            try:
                return {"free_bytes": volume.fill()}
            except Refused:
                if time.monotonic() > until:
                    raise
            yield 0.01

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """A server that exited meanwhile is restarted, unless another fault holds it down."""
        volume = self.host.volume
        if volume is None or not (retry or fault_id in self.held):
            return {}
        if others := set(self.held) - {fault_id}:
            self.held.pop(fault_id, None)
            return {"held_full_by": sorted(others)}
        free_bytes = volume.empty()
        self.held.pop(fault_id, None)
        return {"free_bytes": free_bytes, **(yield from restart_exited(self.host))}

    def heal(self) -> Operation:
        yield from ()
        if self.held and self.host.volume is not None:
            self.host.volume.empty()
        self.held.clear()
        return {}


class SyncAction(Action):
    """Each sync of the server is held for `delay_ms`, or `fails` (`nemesis.injector.disk.sync_supervisor`)."""

    do = "syncs"

    def apply(self, request: dict[str, Any]) -> Operation:
        server = self.host.server(request)
        if not server.definition.get("syncs"):
            raise Refused("%s was started without interception of disk syncs (server: syncs)" % server.name)
        change: dict[str, Any] = {"fails": True} if request.get("fails") else {"delay_ms": _delay_ms(request)}
        self.held[request["fault"]] = (server, "fails" in change, server.syncs)
        server.sync_faults[request["fault"]] = change
        if server.syncs is None:  # it has not joined yet, or has left
            return {"backend": "seccomp", "filters": 0}
        return {"backend": "seccomp", **(yield from server.syncs.ask("begin", fault=request["fault"], **change))}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        if fault_id not in self.held:
            return {}
        server, fails, _ = self.held[fault_id]
        verified = yield from self._end(fault_id)
        if ways := untrapped_ways(server.pids()):
            verified["untrapped"] = ways
        until = time.monotonic() + (DEADLINES.scaled(EXIT_S) if fails and verified.get("syncs") else 0)
        while server.proc is not None and time.monotonic() < until:
            yield 0.01
        if not any(fails for _, fails, _ in self.held.values()):
            verified.update((yield from restart_exited(self.host)))
        return verified

    def _end(self, fault_id: str) -> Operation:
        server, _, first = self.held[fault_id]
        server.sync_faults.pop(fault_id, None)
        supervisor = server.syncs
        verified = {} if supervisor is None else (yield from supervisor.ask("end", fault=fault_id))
        if first not in (None, supervisor) and not verified.get("syncs"):
            verified.pop("syncs", None)  # it may have met those of the server before
        self.held.pop(fault_id, None)
        return verified

    def heal(self) -> Operation:
        while self.held:
            yield from self._end(next(iter(self.held)))
        return {}


class DataAction(DataFaults, Action):
    """The server is killed, and its data is changed.  `nemesis.injector.data_faults` does all of that.

    The request has `change` ("wipe", "restore", "truncate" or "bitflip"), the parameters of that kind, and `serves`.
    """

    do = "data"

    def other_requests(self) -> dict[str, Handler]:
        return {"copy-data": self.plan_copies, "keep-data": self.end_probation, "repair": self.end_probation}


def set_net(host: Host, fault_id: str, fault: net.NetFault) -> dict[str, Any]:
    """Put a fault of the network in force, and return what was read back.  Raises Refused; nothing is in force then."""
    host.update_watchdog(table=True)
    try:
        return host.rules.set(fault_id, fault)
    except Refused:
        host.queues.remove(fault_id)
        raise


def _absolute_path(request: dict[str, Any]) -> str:
    path = request.get("path")
    if not isinstance(path, str) or not os.path.isabs(path):
        raise Refused("path: %r is not an absolute path" % (path,))
    return path


def _delay_ms(request: dict[str, Any]) -> float:
    delay_ms = request.get("delay_ms")
    if not isinstance(delay_ms, (int, float)) or not 0 < delay_ms < 2**31:
        raise Refused("delay_ms: %r is not a number above 0" % (delay_ms,))
    return delay_ms


def _raise_problems(problems: list[str]) -> dict[str, Any]:
    if problems:
        raise Refused("; ".join(problems))
    return {}


def _spread_skew(server: ServerProcess) -> Generator[float, None, list[int]]:
    """Give every process of the server its skew.  Raises Refused.

    Returns the processes that another fault has stopped in mid-computation.  `ClockAction._watch` skews them later.
    """
    until = time.monotonic() + DEADLINES.scaled(CLOCK_RETRY_S)
    server.spread_skew()
    missed = server.spread_skew()  # once more, for what was forked meanwhile
    while missed and not server.is_held:
        if time.monotonic() > until:
            raise Refused("cannot skew the clock of process %d: the process is not getting any CPU time" % missed[0])
        yield 0.005
        missed = [pid for pid in server.spread_skew() if pid in missed]
    return missed


def _query_clock(address: list[Any]) -> Generator[float, None, list[clocks.Reading] | None]:
    """Two readings of the server's own clock, by the four-letter word `clck`; None if it does not answer."""
    readings = []
    for gap_s in (0.0, CLOCK_GAP_S):
        yield gap_s
        before = time.time_ns()
        family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        with socket.socket(family, socket.SOCK_STREAM) as sock:
            sock.settimeout(0.2)  # loopback: only a listener whose queue is full makes this wait
            try:
                sock.connect((address[0], int(address[1])))
                sock.sendall(b"clck")
                sock.setblocking(False)
                text, until = b"", time.monotonic() + 1.0
                while not text.rstrip().endswith(b"}"):
                    try:
                        chunk = sock.recv(4096)
                    except BlockingIOError:
                        chunk = None
                    if chunk == b"" or time.monotonic() > until:
                        return None
                    if chunk is None:
                        yield 0.001
                    else:
                        text += chunk
                reply = json.loads(text)
                readings.append(clocks.Reading(before, time.time_ns(), reply["wall_ns"], reply["monotonic_ns"]))
            except (OSError, ValueError, KeyError):
                return None
    return readings


def restart_exited(host: Host) -> Operation:
    """Start each server that exited by itself, unless a fault holds it down."""
    verified: dict[str, Any] = {}
    for server in host.servers.values():
        if server.proc is None and server.should_run and not server.down:
            verified.update((yield from host.bring_up(server)))
    return verified
