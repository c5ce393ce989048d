"""Actions: what faults do to this host. There is one class for each request (`do`) that starts a fault.

A fault type builds requests (`FaultType.requests`), and an action applies them. While a fault is active, it *holds*
something on this host: firewall rules, a server that is down or paused, a skewed clock. An action is found
by its `do`, and several fault types may share an action. Every request has the fields `do` and `fault`; the
docstring of each action lists the others. The rules:

1.  `apply` returns the evidence once it has read back that the fault is in effect. Before it changes anything, it
    tells the watchdog what would have to be undone.
2.  If `apply` raises Refused, the caller undoes the fault.
3.  Every action's `undo` is called for every fault. It returns what it verified, or {} if the fault held nothing. The
    action lists the fault in `faults` until it has read back that the fault is gone. Otherwise a second attempt would
    find nothing to undo, and report success.
4.  Whatever a second fault also holds stays held.
5.  An action waits by yielding a number of seconds, so the daemon can serve other requests meanwhile.
6.  A server may exit because it cannot write. It is restarted when its last disk fault is over.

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
from onethrone.nemesis.injector.deadlines import DEADLINES, STEP_DOWN_S
from onethrone.nemesis.injector.disk.syncs import SyncSupervisorClient, untrapped_ways
from onethrone.nemesis.injector.disk.volume import DataVolume
from onethrone.nemesis.injector.errors import Indeterminate, Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.network import net, packet_queues, tcp_retries
from onethrone.nemesis.injector.network.addresses import check_book, check_home, mac_of
from onethrone.nemesis.injector.network.delay_line import BACKEND, LOOPBACK, DelayLine, Impairment, free_number
from onethrone.nemesis.injector.server import releases
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess, check_definition
from onethrone.nemesis.injector.server.programs import HeldProgram
from onethrone.nemesis.injector.server.throttle import ServerThrottle

POWER_OFF_S = 3.0
"""Maximum seconds from the start of a power cut to its kill. If no kill follows, delayed syncs then go on."""
CLOCK_GAP_S = 0.06
"""Seconds between the two readings that measure a clock's rate: much longer than the error of a reading."""
ANSWER_BYTES = 400
"""Maximum bytes of the step-down command's output in the evidence."""
DRIFT_STEP_S = 0.05
"""Seconds between two adjustments of a drifting host clock."""
DRIFT_VERIFY_S = 0.25
"""Seconds until a drift is read back."""
CLOCK_RETRY_S = 5.0
"""Maximum seconds to retry for two readings between which no other fault changes the clock."""
CLOCK_SEARCH_S = 0.1
"""Seconds between two searches for new processes, whose vDSO does not have the skew yet."""
RELEASE_S = 8.0
"""Maximum seconds from the start of an upgraded server until one of its processes runs the new release."""
IMPORTS_S = 1.0
"""Seconds after which a Python server's PYTHONPATH counts as proof that it runs the new release."""
LINE_CHECK_S = 0.1
"""Seconds between two checks of whether a delay line still works."""
FILL_S = 2.0
"""Maximum seconds to retry filling the disk, which fails if the server writes at that instant."""
DISK_ERROR_S = 45.0
"""Seconds for which a server may still exit because of an error that it got while its disk was full or failing."""
NAME_CACHE_S = 45.0
"""Seconds for which a server may still exit after a DNS fault on its own name.

This covers a hung lookup and the JVM's DNS cache.
"""

Handler = Callable[[dict[str, Any]], Operation]

ACTIONS: dict[str, type[Action]] = {}
"""The actions of this module by the request's `do`, in the order of their definitions."""


class Action:
    """One way to inject a fault on this host, and to undo it. Subclasses set `do`, and define `apply` and `undo`."""

    do: ClassVar[str]
    """The `do` field of the requests that this action applies."""
    undo_stage: ClassVar[int] = 0
    """Actions are undone by stage, and within a stage in the order of their definitions: the network comes first."""

    def __init_subclass__(cls) -> None:
        """Registers this module's subclasses in `ACTIONS`. Raises TypeError if a subclass is incomplete."""
        missing = [] if "do" in vars(cls) else ["do"]
        missing += [name for name in ("apply", "undo") if getattr(cls, name) is getattr(Action, name)]
        if missing:
            raise TypeError("the action %s does not define %s" % (cls.__name__, ", ".join(missing)))
        if cls.__module__ == __name__:  # a plug-in lists its actions in its `HostCode`
            cls.add_to(ACTIONS)

    @classmethod
    def add_to(cls, actions: dict[str, type[Action]]) -> None:
        """Adds this class to a table of actions. Raises TypeError if its `do` is taken."""
        if actions.setdefault(cls.do, cls) is not cls:
            raise TypeError("%s and %s both handle %r" % (actions[cls.do].__name__, cls.__name__, cls.do))

    def __init__(self, host: Host) -> None:
        self.host = host
        self.held: dict[str, Any] = {}
        """What each fault holds, by its id. An action that keeps this elsewhere overrides `faults`."""

    def apply(self, request: dict[str, Any]) -> Operation:
        """Injects the fault, verifies it, and returns the evidence. Raises Refused."""
        raise NotImplementedError

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Releases what the fault holds, and returns the evidence that it is gone. Raises Refused if it is not.

        `retry` is true if an earlier undo of this fault has failed.
        """
        raise NotImplementedError

    def faults(self) -> set[str]:
        """Returns the ids of the faults that hold something, or whose undo has not been confirmed yet."""
        return set(self.held)

    def heal(self) -> Operation:
        """Undoes all faults of this action, but starts no server. Raises Refused with all the failures.

        An action whose `undo` starts a server must override this method.
        """
        problems = []
        for fault_id in sorted(self.faults()):
            try:
                yield from self.undo(fault_id, False)
            except (Refused, OSError) as error:
                problems.append(str(error))
        return _raise_problems(problems)

    def other_requests(self) -> dict[str, Handler]:
        """Returns handlers, by `do`, for requests that start no fault, such as `Backend.prepare`'s."""
        return {}


class NetAction(Action):
    """Drops, rejects or delays packets to or from some addresses. The request has these fields:

    links     {address: what}
              incoming packets:  {"drop": true}, {"refuse": true}, {"loss_percent": 5}, {"bytes_per_s": 1000}
              outgoing packets:  {"slow": {"bytes_per_s"}}, {"delay": {"delay_ms", "jitter_ms"}}, {"hold": {}},
                                 {"reorder": {"percent", "delay_ms"}}, {"duplicate" or "corrupt": {"percent"}},
                                 {"drop_outgoing": true} (only TCP), or a plug-in's `net.LinkVerb`
              a link with a "port" is affected only on that port
    flap      {"cut_ms", "whole_ms"}: the links alternate between broken and working for these times
    routed    [address]: the request is refused if there is no route to one of these addresses
    port      affects only packets to or from this port
    clients   {"ports", "spared": [address], "user"}: only the spared addresses and the user can reach these ports
    backend   "delay-line": a delay line (`nemesis.injector.network.delay_line`) treats all links like the first one.
              With `clients`, it applies their "link" instead, and isolates nobody. With `only_data`, it lets TCP's
              handshakes and acknowledgments through
    """

    do = "net"

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._toggles: dict[str, list[int]] = {}
        """For each flapping fault, the times at which it started and at which it switched on or off."""
        self._lines: dict[str, DelayLine] = {}
        self._polled_hits: dict[str, int] = {}
        """For each fault with a plug-in's verb, how many packets it has really affected."""
        self._impaired_since = 0.0
        """When this host last had no network fault, by `time.monotonic`."""

    def apply(self, request: dict[str, Any]) -> Operation:
        """Installs the fault's firewall rules and its queues or delay line, and returns the evidence."""
        fault_id = request["fault"]
        port = net.check_port(request["port"]) if "port" in request else 0
        clients = net.check_clients(request["clients"]) if "clients" in request else None
        verbs = self.host.link_verbs
        links = {} if clients and not request.get("links") else net.check_links(request.get("links"), verbs)
        flap = request.get("flap")
        if flap is not None:
            _check_flap(flap)
        yield from ()
        rules = self.host.rules
        packet_queues.check_routes([rules.address_of(home) for home in links if home in request.get("routed", ())])
        verb = next((verbs[name] for name in verbs if any(link.get(name) for link in links.values())), None)
        fault = net.NetFault(links, port=port, clients=clients, verb=verb)
        if not self.host.rules.faults:
            self._impaired_since = time.monotonic()
        if request.get("backend") == BACKEND:
            fault = fault._replace(line=self._start_line(request, fault))
        else:
            fault = fault._replace(links=self._with_queues(fault_id, links))
        verified = set_net(self.host, fault_id, fault)
        if "backend" in request:
            verified["backend"] = request["backend"]
        net.abort_refused(fault.following(rules.book, rules.is_routed).links, rules.control, port)
        if moved := {rules.book[home]: mac_of(home) for home in links if home in rules.book and not rules.is_routed}:
            verified["moved_peers"] = moved
        if clients:
            verified["ports"] = clients.ports
        if fault_id in self.host.queues.faults:
            verified["queues"] = len(self.host.queues.faults[fault_id])
        if flap is not None:
            self._toggles[fault_id] = [time.monotonic_ns()]
            self.host.later(flap["cut_ms"] / 1000, lambda: self._toggle(fault_id, flap))
        if verb:
            self._polled_hits[fault_id] = 0
            self._poll(fault_id, verb)
        return verified

    def _poll(self, fault_id: str, verb: net.LinkVerb) -> None:
        """Polls a plug-in's verb until the fault ends."""
        if fault_id not in self._polled_hits or fault_id not in self.host.rules.faults:
            return
        with contextlib.suppress(Refused):  # the next poll tries again
            self._polled_hits[fault_id] += verb.poll(self.host.rules, fault_id)
        self.host.later(verb.poll_s, lambda: self._poll(fault_id, verb))

    def _start_line(self, request: dict[str, Any], fault: net.NetFault) -> DelayLine:
        """Starts and returns a delay line on the devices that lead to the fault's peers or clients."""
        link = request["clients"].get("link", {}) if fault.clients else next(iter(fault.links.values()))
        impairment = Impairment.from_link(link, bool(request.get("only_data")))
        homes = list(fault.links)
        if fault.clients:
            homes += fault.clients.spared_addresses
        peers = [self.host.rules.address_of(home) for home in homes]
        devices = {device for device in map(packet_queues.device_to, peers) if device}
        if fault.clients:  # clients may run on this host
            devices.add(LOOPBACK)
        else:
            devices.discard(LOOPBACK)
        if not devices:
            raise Refused("there is no route to %s" % ", ".join(peers))
        line = DelayLine(free_number([*self._lines.values()]), sorted(devices), impairment)
        self._lines[request["fault"]] = line
        self._watch_line(request["fault"], line)
        return line

    def _watch_line(self, fault_id: str, line: DelayLine) -> None:
        """Checks a delay line periodically. If the line has failed, reports that and removes its rules.

        The firewall rules of a failed line would drop every packet.
        """
        if self._lines.get(fault_id) is not line:
            return
        if not line.error:
            self.host.later(LINE_CHECK_S, lambda: self._watch_line(fault_id, line))
            return
        self.host.notify("line-failed", fault=fault_id, error=line.error)
        with contextlib.suppress(Refused):  # the end of the fault tries again
            self.host.rules.set(fault_id, None)

    def _stop_line(self, fault_id: str) -> dict[str, Any]:
        """Stops and forgets the fault's delay line, and returns its packet statistics."""
        evidence = self._lines[fault_id].stop()
        del self._lines[fault_id]
        return evidence

    def _with_queues(self, fault_id: str, links: dict[str, net.Link]) -> dict[str, net.Link]:
        """Creates a tc queue for each link that needs one, and returns the links for the firewall.

        In the result, each queued link is replaced by `{"class": the queue's class id}`.
        """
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
        """Switches a flapping fault's links between broken and working, and schedules the next switch."""
        fault = self.host.rules.faults.get(fault_id)
        if fault is None or fault_id not in self._toggles:
            return
        try:
            self.host.rules.set(fault_id, fault._replace(is_active=not fault.is_active))
        except Refused as error:
            self.host.notify("flap-failed", fault=fault_id, error=str(error))
            return
        self._toggles[fault_id].append(time.monotonic_ns())
        self.host.notify("toggle", fault=fault_id, cut=not fault.is_active)
        # `fault` still has the state from before the switch.
        next_phase_ms = flap["whole_ms" if fault.is_active else "cut_ms"]
        self.host.later(next_phase_ms / 1000, lambda: self._toggle(fault_id, flap))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Removes the fault's firewall rules, delay line and queues, and returns what they did to packets."""
        yield from ()
        verified: dict[str, Any] = {}
        if fault_id in self.host.rules.faults:
            addresses = map(self.host.rules.address_of, self.host.rules.faults[fault_id].links)
            verified.update(self.host.rules.set(fault_id, None))
            # Listing connections takes 20 ms. Skip that after a short fault: TCP backs off no longer than the outage.
            may_back_off = time.monotonic() - self._impaired_since > tcp_retries.REPORTED_MIN_MS / 2000
            if may_back_off and (silent := tcp_retries.long_backoffs(addresses)):
                verified["silent_ms"] = silent
        if fault_id in self._polled_hits:
            verified.pop("bytes", None)
            verified["packets"] = self._polled_hits.pop(fault_id)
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
        """Returns the ids of the faults that have firewall rules, queues or a delay line."""
        return {*self.host.rules.faults, *self.host.queues.faults, *self._lines}

    def heal(self) -> Operation:
        """Removes the firewall rules, queues and delay lines of all faults. Raises Refused if some remain."""
        yield from ()
        self._toggles, self._polled_hits = {}, {}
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
    """Makes this host's resolver give a wrong `answer` for the names of `hosts`.

    See `nemesis.injector.network.resolver`. A slow answer needs `delay_s`, and a stale answer needs `addresses`
    ({host: address}). If this host is one of the `hosts`, its server may exit because it cannot bind to its own name.
    The server is then restarted, as a process supervisor would do.

    The request `names` starts no fault. It sets `names` ({name: [host]}) and `addresses` ({host: address}), and keeps
    the records that it does not mention.
    """

    do = "dns"

    def other_requests(self) -> dict[str, Handler]:
        return {"names": self._set_records}

    def _set_records(self, request: dict[str, Any]) -> Operation:
        """Handles the request `names`: sets DNS records, and returns the answers of test lookups."""
        self.host.names.take_over_folder()
        self.host.update_watchdog()
        return (yield from self.host.names.set_records(request))

    def apply(self, request: dict[str, Any]) -> Operation:
        """Starts the DNS fault. If it affects this host's own name, servers that exit are restarted."""
        fault_id, names = request["fault"], self.host.names
        names.take_over_folder()
        self.held[fault_id] = is_own = names.includes_this_host(request)
        self.host.undo_commands.setdefault(fault_id, []).append(["rm", "-f", *names.files_of(fault_id)])
        self.host.update_watchdog()
        if is_own:
            for server in self.host.servers.values():
                server.restarts_until = math.inf
        if isinstance(homes := request.get("addresses"), dict):
            request = {**request, "addresses": {host: self.host.rules.address_of(str(homes[host])) for host in homes}}
        return (yield from names.begin(fault_id, request))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Ends the DNS fault, and returns the lookups that it affected.

        After the last fault on this host's own name, pending restarts happen at once, and servers that exit are
        restarted for another NAME_CACHE_S.
        """
        if fault_id not in self.held:
            return {}
        verified = yield from self.host.names.undo(fault_id)
        if self.held.pop(fault_id, False) and not any(self.held.values()):
            for server in self.host.servers.values():
                server.restarts_until = time.monotonic() + NAME_CACHE_S
                if server.restart_at:
                    server.restart_at = time.monotonic()
        return verified


class ClockAction(Action):
    """Makes the server's clock jump, drift, strobe or freeze, without changing the host's clock.

    The request has `change`, and `offset_ms`, `rate` or `period_ms`. It may have a `mode`.
    """

    do = "clock"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Skews the server's clock, starts the timers that maintain the skew, and returns the evidence."""
        fault_id, server = request["fault"], self.host.server(request)
        if server.clock is None:
            raise Refused("%s was started without support for clock skew (server: clock)" % server.name)
        change: dict[str, Any] = {
            name: request[name] for name in ("change", "offset_ms", "rate", "period_ms") if name in request
        }
        change["mode"] = request.get("mode", server.clock.default_mode)
        server.clock.set(fault_id, change, server.own_members())
        self.held[fault_id] = server
        self.host.update_watchdog()
        if not server.clock.is_watched:
            server.clock.is_watched = True
            self.host.later(CLOCK_SEARCH_S, lambda: self._watch(server))
        if change["change"] == "strobe":
            self.host.later(change["period_ms"] / 1000, lambda: self._strobe(server, fault_id, change["period_ms"]))
        evidence = yield from self._read_clock(server)
        return {**evidence, "mode": change["mode"]}

    def _watch(self, server: ServerProcess) -> None:
        """Skews the server's new processes, and reschedules itself while the server's clock is skewed.

        Sends the event `wait-escaped` if a process waits for a skewed deadline that we failed to convert, and so may
        hang.
        """
        clock = server.clock
        assert clock is not None
        if clock.faults:
            server.spread_skew()
        for process, skewed in clock.processes.items():
            if skewed.newly_escaped():
                self.host.notify("wait-escaped", program=linux.program_name(process.pid))
        clock.is_watched = bool(clock.faults or clock.kept_ns) and self.host.servers.get(server.name) is server
        if clock.is_watched:
            self.host.later(CLOCK_SEARCH_S, lambda: self._watch(server))

    def _strobe(self, server: ServerProcess, fault_id: str, period_ms: float) -> None:
        """Makes a strobing clock catch up and stop again, every `period_ms` until the fault ends."""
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
        """Applies the current skew to the server's processes, and returns the evidence.

        The skew is verified by reading the server's own clock, or else that of a probe process. Raises Refused.
        """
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
            # If another fault began or ended between the two readings, they show a meaningless rate, so read again.
            unchanged = list(clock.faults) == faults and server.proc == proc
            if unchanged or time.monotonic() > until:
                return {"pid": proc.pid, **clocks.verify_readings(readings, clock, source)}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Removes the fault's skew, and verifies that none of the server's processes still has it."""
        server = self.held.get(fault_id)
        if server is None:
            return {}
        server.clock.undo(fault_id)
        verified = yield from self._read_clock(server)
        # The reading is of one process. The others, and daemons that have inherited the skew, are checked here.
        server.clock.confirm([process for tree in server.trees for process in tree.members(helpers=True)])
        self.held.pop(fault_id, None)
        return {"clock": verified}


class HostClockAction(Action):
    """Makes the host's real wall clock jump or drift. The request has `change`, and `offset_ms` or `rate`."""

    do = "host-clock"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Shifts the host's clock, and returns how far ahead it is. Raises Refused for a shared clock."""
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
        return {**verified, "mode": "wall"}  # a drift is made of steps, so it leaves the monotonic clock alone too

    def _drift(self, fault_id: str) -> None:
        """Moves a drifting host clock by one step, and schedules the next step until the fault ends."""
        if fault_id not in self.host.clock.faults:
            return
        try:
            self.host.clock.apply()
        except Refused as error:
            self.host.notify("drift-failed", fault=fault_id, error=str(error))
            return
        self.host.later(DRIFT_STEP_S, lambda: self._drift(fault_id))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Removes the fault's shift, and returns how far ahead the host's clock was and now is."""
        yield from ()
        if fault_id not in self.held:
            return {}
        self.host.clock.faults.pop(fault_id, None)
        verified = self.host.clock.apply()
        del self.held[fault_id]
        return verified


class PauseAction(Action):
    """Pauses the server with SIGSTOP: all its processes, or only those with the name in `process`."""

    do = "pause"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Pauses the server or one of its programs, and returns once /proc shows that it has stopped."""
        fault_id, server = request["fault"], self.host.server(request)
        if "process" in request:
            self.held[fault_id] = server
            return (yield from _hold_program(self.host, request, signal.SIGSTOP))
        server.paused.add(fault_id)
        self.host.update_watchdog()
        verified = yield from server.pause()
        if server.is_external:  # the watchdog must know each paused process, in case its parent exits
            self.host.update_watchdog()
        return verified

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Resumes the server's processes, except for those that another fault keeps paused."""
        for server in self.host.servers.values():
            if fault_id in server.paused:  # this includes a power cut that failed before its kill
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
        """Returns the ids of the faults that pause a server or a program, or whose undo is unconfirmed."""
        return {fault for server in self.host.servers.values() for fault in server.paused}.union(self.held)


def _hold_program(host: Host, request: dict[str, Any], number: int) -> Operation:
    """Sends signal `number` to the program named in `request["process"]`, and again whenever it restarts."""
    return HeldProgram(host.server(request), request, number, host.later, host.update_watchdog).start()


class ThrottleAction(Action):
    """Lets the server run for only `percent` of each `period_ms` (`nemesis.injector.server.throttle`)."""

    do = "throttle"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Starts to stop and resume the server periodically, and returns once the first stop is verified."""
        throttle = ServerThrottle(self.host.server(request), request, self.host.later, self.host.update_watchdog)
        self.held[request["fault"]] = throttle
        return (yield from throttle.start())

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Stops throttling, resumes the server, and returns the share of time for which it really ran."""
        throttle = self.held.get(fault_id)
        if throttle is None:
            return {}
        measured = throttle.end()
        verified = yield from throttle.server.resume()
        self.held.pop(fault_id, None)
        return {**verified, **measured}


class KillAction(Action):
    """Kills the server, or stops it gracefully if `how` is "stop". With `isolate`, isolates the host first.

    With `process`, only the processes of that name are killed. Only the server knows how to start them, so the end of
    the fault restarts the whole server.
    """

    do = "kill"
    undo_stage = 1  # servers start when all else is undone

    def apply(self, request: dict[str, Any]) -> Operation:
        """Kills or stops the server, or one of its programs, and keeps it down until the fault is undone."""
        fault_id, how = request["fault"], request.get("how", "kill")
        if how not in ("kill", "stop"):
            raise Refused("how: %r is neither kill nor stop" % (how,))
        server = self.host.server(request)
        verified: dict[str, Any] = {}
        if request.get("isolate"):
            verified.update(set_net(self.host, fault_id, net.NetFault({}, isolate=True)))
        if "process" in request and server.is_external:
            raise Refused("a single program of an attached server can be paused, but not killed")
        server.down.add(fault_id)
        if "process" in request:
            return (yield from server.kill_program(_hold_program(self.host, request, signal.SIGKILL)))
        if server.is_external:
            self.host.update_watchdog()
        verified.update((yield from server.kill(how)))
        self.host.update_watchdog()
        return verified

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Restarts each server that the fault keeps down, unless another fault also keeps it down.

        The server starts into a healed network, because `NetAction` has already undone the isolation. If the server
        fails to start, the fault stays active, so that the next undo tries again.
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
        """Returns the ids of the faults, of any action, that keep a server down."""
        return {fault for server in self.host.servers.values() for fault in server.down}

    def heal(self) -> Operation:
        """Restarts the external servers that faults keep down. Raises Refused if one does not start.

        A server that we run ourselves stays down, because nobody would monitor it. Its fault therefore stays active.
        """
        problems = []
        for server in self.host.servers.values():
            if server.down and server.is_external:
                holders = set(server.down)
                server.down.clear()
                try:
                    yield from self.host.bring_up(server)
                except (Refused, OSError) as error:
                    server.down.update(holders)
                    problems.append(str(error))
        return _raise_problems(problems)


class MoveAction(Action):
    """Kills the server, and isolates the host until it has a new IP address (`harness.runs.faults.moves`).

    The request has the host's `home` address. The fault keeps the server down, so `KillAction` restarts it, unless the
    request `arrive` has done so earlier. The request `addresses` starts no fault. It has the address `book`
    (`nemesis.injector.network.addresses`), all `addresses` by host, `home`, and the server's `files`.
    """

    do = "move"

    def other_requests(self) -> dict[str, Handler]:
        return {"addresses": self._follow, "arrive": self._arrive}

    def apply(self, request: dict[str, Any]) -> Operation:
        """Kills the server and then isolates the host. In this order, the peers see their connections close."""
        fault_id, server = request["fault"], self.host.server(request)
        if server.is_external:
            raise Refused("Onethrone never changes the address of an attached server's host")
        check_home(request.get("home"))
        server.down.add(fault_id)
        self.held[fault_id] = server
        verified = yield from server.kill("kill")
        return {**verified, **set_net(self.host, fault_id, net.NetFault({}, isolate=True))}

    def _follow(self, request: dict[str, Any]) -> Operation:
        """Handles the request `addresses`: updates the firewall and DNS records for a new address book.

        If the book gives this host a new address, switches to it. Returns this host's current address.
        """
        book, home, own = check_book(request.get("book")), request.get("home"), self.host.address
        self.host.rules.follow(book)
        if home in book and book[home] != own.current:
            own.files = request.get("files", [])
            own.move(home, book[home])
            self.host.notify("address", address=own.current)
        self.host.names.take_over_folder()
        self.host.update_watchdog()
        yield from self.host.names.set_records({"addresses": request.get("addresses")})
        return {"address": own.current or home}

    def _arrive(self, request: dict[str, Any]) -> Operation:
        """Handles the request `arrive`: announces the new address, ends the isolation, starts the server."""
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
        """Announces this host's address by ARP once more, and returns the address if the host has moved.

        When two hosts swap addresses, the other host may have answered for our address after our first announcement.
        """
        yield from ()
        if fault_id not in self.held:
            return {}
        self.host.address.announce()
        del self.held[fault_id]
        return {"address": self.host.address.current} if self.host.address.current else {}


class PowerCutAction(Action):
    """Simulates a power cut: isolates the host, kills the server, and discards its unsynced writes.

    See `nemesis.injector.disk.unsynced`. The fault keeps the server down, so `KillAction` restarts it.
    """

    do = "power-off"

    def other_requests(self) -> dict[str, Handler]:
        return {"sync-data": lambda request: self._supervisor(request).ask("sync-data")}

    def _supervisor(self, request: dict[str, Any]) -> SyncSupervisorClient:
        """Returns the server's sync supervisor. Raises Refused unless it tracks unsynced writes."""
        server = self.host.server(request)
        if server.syncs is None or not server.syncs.has_snapshots:
            raise Refused("%s was started without tracking of unsynced writes (server: syncs)" % server.name)
        return server.syncs

    def apply(self, request: dict[str, Any]) -> Operation:
        """Freezes, isolates and kills the server, discards its unsynced writes, and returns what it lost."""
        fault_id, server = request["fault"], self.host.server(request)
        # A server that has not joined the cluster yet, or has left it, has no supervisor and nothing to lose.
        is_outside_cluster = server.syncs is None and server.definition.get("syncs")
        supervisor = None if is_outside_cluster else self._supervisor(request)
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
            volume = self.host.volume
            with volume.with_room() if volume else contextlib.nullcontext():  # the rollback writes files
                loss = yield from supervisor.ask("lose")
            if "error" in loss:
                raise Refused(loss["error"])
        except (Refused, OSError) as error:
            raise Indeterminate("%s; the server had already been killed" % error) from None
        server.report_disk()
        return {**verified, "backend": "snapshots", **loss}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Does nothing, because `NetAction` ends the isolation and `KillAction` restarts the server."""
        yield from ()
        return {}


class UpgradeAction(Action):
    """Stops the server, and replaces it with another release (`nemesis.injector.server.releases`).

    The request has `version`, `server`, `files` ({path: source}), `symlinks` ({path: target}) and `marks` ([path]). The
    fault keeps the server down, so `KillAction` restarts it. The new release stays after the fault, because the old
    release may be unable to read the new one's data.
    """

    do = "upgrade"
    undo_stage = 2  # `undo` checks the server that `KillAction` has started

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._latest: dict[str, Any] = {}
        """The request whose release is in place."""

    def apply(self, request: dict[str, Any]) -> Operation:
        """Stops the server gracefully, installs the requested release, and returns the replaced paths."""
        server, definition = self.host.server(request), check_definition(request.get("server"))
        if server.is_external:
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
        """Verifies that the restarted server runs the new release, unless a fault keeps it down or paused."""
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
        """Forgets all upgrade faults without verifying anything. The installed release stays."""
        yield from ()
        self.held.clear()
        return {}


class StepDownAction(Action):
    """Asks the server to give up its leadership, by running the `step_down` command of its definition."""

    do = "step-down"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Runs the step-down command, and returns its output as `answer`, which is None on a timeout."""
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
        """Does nothing, because a step-down leaves nothing to undo."""
        yield from ()
        return {}


class DiskFullAction(Action):
    """Makes the file system with the server's data full (`nemesis.injector.disk.volume`)."""

    do = "fill"

    def other_requests(self) -> dict[str, Handler]:
        return {"mount": self._mount}

    def _mount(self, request: dict[str, Any]) -> Operation:
        """Handles the request `mount`: mounts a tmpfs at `path` for later faults to fill."""
        yield from ()
        self.host.volume = DataVolume(_absolute_path(request))
        self.host.update_watchdog()
        self.host.volume.mount()
        return {"free_bytes": self.host.volume.free_bytes()}

    def apply(self, request: dict[str, Any]) -> Operation:
        """Takes away all free space of the data volume, retrying for up to FILL_S."""
        volume, until = self.host.volume, time.monotonic() + DEADLINES.scaled(FILL_S)
        if volume is None:
            raise Refused("the server's data is on the host's real disk, which Onethrone never fills")
        self.held[request["fault"]] = volume
        _await_disk(self.host)
        while True:
            try:
                return {"free_bytes": volume.fill()}
            except Refused:
                if time.monotonic() > until:
                    raise
            yield 0.01

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Restores the free space unless another fault keeps the disk full, and restarts exited servers."""
        volume = self.host.volume
        if volume is None or not (retry or fault_id in self.held):
            return {}
        if others := set(self.held) - {fault_id}:
            self.held.pop(fault_id, None)
            return {"held_full_by": sorted(others)}
        free_bytes = volume.empty()
        self.held.pop(fault_id, None)
        return {"free_bytes": free_bytes, **(yield from _resume_after_disk_fault(self.host))}

    def heal(self) -> Operation:
        """Restores the free space and forgets all faults, but restarts no server."""
        yield from ()
        if self.held and self.host.volume is not None:
            self.host.volume.empty()
        self.held.clear()
        return {}


class SyncAction(Action):
    """Delays each disk sync of the server by `delay_ms`, or makes it fail if `fails` is set.

    See `nemesis.injector.disk.sync_supervisor`. For each fault, `held` has the server, whether the fault fails syncs,
    and the sync supervisor that was running when the fault began.
    """

    do = "syncs"

    def apply(self, request: dict[str, Any]) -> Operation:
        """Tells the server's sync supervisor to delay or fail syncs from now on."""
        server = self.host.server(request)
        if not server.definition.get("syncs"):
            raise Refused("%s was started without interception of disk syncs (server: syncs)" % server.name)
        change: dict[str, Any] = {"fails": True} if request.get("fails") else {"delay_ms": _delay_ms(request)}
        self.held[request["fault"]] = (server, "fails" in change, server.syncs)
        server.sync_faults[request["fault"]] = change
        if "fails" in change:
            _await_disk(self.host)
        if server.syncs is None:  # it has not joined yet, or has left
            return {"backend": "seccomp", "filters": 0}
        return {"backend": "seccomp", **(yield from server.syncs.ask("begin", fault=request["fault"], **change))}

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Ends the fault, and returns how many syncs it affected.

        Restarts a server that has exited, unless another fault still fails its syncs.
        """
        if fault_id not in self.held:
            return {}
        server, fails, _ = self.held[fault_id]
        verified = yield from self._end(fault_id)
        if ways := untrapped_ways(server.pids()):
            verified["untrapped"] = ways
        if not any(other_fails for _, other_fails, _ in self.held.values()):
            restart = _resume_after_disk_fault if fails else restart_exited
            verified.update((yield from restart(self.host)))
        return verified

    def _end(self, fault_id: str) -> Operation:
        """Tells the sync supervisor to end the fault, forgets the fault, and returns its sync statistics."""
        server, _, first = self.held[fault_id]
        server.sync_faults.pop(fault_id, None)
        supervisor = server.syncs
        verified = {} if supervisor is None else (yield from supervisor.ask("end", fault=fault_id))
        if first not in (None, supervisor) and not verified.get("syncs"):
            verified.pop("syncs", None)  # the count is unknown: an earlier supervisor may have seen syncs
        self.held.pop(fault_id, None)
        return verified

    def heal(self) -> Operation:
        """Ends all sync faults, but restarts no server."""
        while self.held:
            yield from self._end(next(iter(self.held)))
        return {}


class DataAction(DataFaults, Action):
    """Kills the server and changes its data files. `nemesis.injector.data_faults` has the implementation.

    The request has `change` ("wipe", "restore", "truncate" or "bitflip"), the parameters of that change, and `serves`.
    """

    do = "data"

    def other_requests(self) -> dict[str, Handler]:
        return {"copy-data": self.plan_copies, "keep-data": self.end_probation, "repair": self.end_probation}


def set_net(host: Host, fault_id: str, fault: net.NetFault) -> dict[str, Any]:
    """Installs a network fault's firewall rules, and returns the evidence.

    On failure, removes the fault's queues and raises Refused.
    """
    host.update_watchdog(table=True)
    try:
        return host.rules.set(fault_id, fault)
    except Refused:
        host.queues.remove(fault_id)
        raise


def _check_flap(flap: object) -> None:
    """Raises Refused unless `flap` is a dict whose `cut_ms` and `whole_ms` are both between 10 and 60,000."""
    periods = [flap.get(name) if isinstance(flap, dict) else None for name in ("cut_ms", "whole_ms")]
    if not all(isinstance(ms, (int, float)) and 10 <= ms <= 60_000 for ms in periods):
        raise Refused("flap: cut_ms and whole_ms must be between 10 and 60000")


def _absolute_path(request: dict[str, Any]) -> str:
    """Returns the request's `path`. Raises Refused unless it is an absolute path."""
    path = request.get("path")
    if not isinstance(path, str) or not os.path.isabs(path):
        raise Refused("path: %r is not an absolute path" % (path,))
    return path


def _delay_ms(request: dict[str, Any]) -> float:
    """Returns the request's `delay_ms`. Raises Refused unless it is a positive number below 2**31."""
    delay_ms = request.get("delay_ms")
    if not isinstance(delay_ms, (int, float)) or not 0 < delay_ms < 2**31:
        raise Refused("delay_ms: %r is not a number above 0" % (delay_ms,))
    return delay_ms


def _raise_problems(problems: list[str]) -> dict[str, Any]:
    """Raises Refused with all the `problems` in one message, or returns {} if there are none."""
    if problems:
        raise Refused("; ".join(problems))
    return {}


def _spread_skew(server: ServerProcess) -> Generator[float, None, list[int]]:
    """Applies the current clock skew to every process of the server. Raises Refused on a timeout.

    Returns the pids that could not be skewed because another fault stopped them in the middle of a computation.
    `ClockAction._watch` skews those processes later.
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


def _query_clock(address: list[Any]) -> Generator[float, None, list[clocks.ClockReading] | None]:
    """Reads the server's own clock twice, by sending the command `clck` to `address` ([host, port]).

    Returns None if the server does not answer.
    """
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
                readings.append(clocks.ClockReading(before, time.time_ns(), reply["wall_ns"], reply["monotonic_ns"]))
            except (OSError, ValueError, KeyError):
                return None
    return readings


def _await_disk(host: Host) -> None:
    """Makes a server that exits stay down until its disk works again, even if an earlier disk fault has just ended."""
    for server in host.servers.values():
        server.recovery_s = 0.0


def _resume_after_disk_fault(host: Host) -> Operation:
    """Restarts each server that has exited, and any that exits soon, as a supervisor would. Returns the evidence."""
    for server in host.servers.values():
        server.recovery_s, server.recovery_since = DEADLINES.scaled(DISK_ERROR_S), time.monotonic()
    return (yield from restart_exited(host))


def restart_exited(host: Host) -> Operation:
    """Starts each server that exited by itself, unless a fault keeps it down. Returns the evidence."""
    verified: dict[str, Any] = {}
    for server in host.servers.values():
        if server.proc is None and server.should_run and not server.down:
            verified.update((yield from host.bring_up(server)))
    return verified
