"""What may be asked of a host: each request as an operation that does, verifies, and can be undone.

The model.  A request with a `fault` begins one, and a deed carries it out (`nemesis.injector.actions`).  `undo` gives
back everything that the fault holds here, and verifies that; what another fault holds too stays held.

    start       {"server": {"argv", "cwd", "env", "stdout", "stderr", "clock", "stop_s", "clck",
                "step_down", "disk", "watch"}}
                or none: as before
                with {"booted": true}, what a power cut left of its "disk" is reported first
    attach      {"server": {"find", "start", "hold", "program", "what", "log"}}
                                                            one that somebody else runs (`nemesis.injector.attached`)
    stop        {"how": "stop" | "kill"}                    end the server for good, by no fault
    net         {"fault", "links": {address: what}, "flap": {"cut_ms", "whole_ms"}, "routed": [address]}
                it is refused if there is no route to an address in "routed"
                what comes from there:  {"drop": true}, {"loss_percent": 5}, {"bytes_per_s": 1000}
                what goes there:        {"slow": {"bytes_per_s"}}, {"delay": {"delay_ms", "jitter_ms"}},
                                        {"reorder": {"percent", "delay_ms"}}, {"duplicate" or "corrupt": {"percent"}},
                                        {"hold": {}}
    mount       {"path", "mapped": bool}                    a small file system of its own there, before any "fill", or,
                                                            if it is `mapped`, before any "disk"
    fill        {"fault"}
    disk        {"fault", "delay_ms" | "fails": true}       the disk of that file system is slow, or no write succeeds
    lie         {"fault"}                                   that disk drops writes; `undo` restarts the server
    ask         {"fault"}                                   run what the server's definition has as "step_down"
    kill        {"fault", "how": "kill" | "stop", "isolate": bool}
    pause       {"fault"}
    clock       {"fault", "change", "offset_ms" | "rate" | "period_ms"}
    host-clock  {"fault", "change", "offset_ms" | "rate"}   the host's own wall clock (`nemesis.injector.wall_clock`)
    undo        {"fault"}
    disarm      {"fault"}                                   it waits for its event no more (`nemesis.injector.triggers`)
    undo-all, status, capabilities
    (ping, hello, tail, drain, shutdown are the resident's)

The rules:

1.  A deed that fails half-way is taken back before it is refused.
2.  To undo what is not in force is no error: the lease, or an earlier undo, was first.
"""

from __future__ import annotations

import contextlib
import os
from typing import Any, Callable, Dict, Generator, List, Set

from onethrone.nemesis.injector import capabilities, net
from onethrone.nemesis.injector.actions import DEEDS
from onethrone.nemesis.injector.attached import AttachedServer, check_attached
from onethrone.nemesis.injector.deed import Deed
from onethrone.nemesis.injector.errors import Refused, Unsure
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.mapped_disk import MOUNT_S, MappedDisk
from onethrone.nemesis.injector.processes import Op, ServerProcess, check_definition
from onethrone.nemesis.injector.volume import Volume


class Operations:
    """Makes an operation of each request to this host."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self._deeds: Dict[str, Deed] = {do: deed(host) for do, deed in DEEDS.items()}
        self._unsure: Set[str] = set()
        """Faults that were taken back, and it did not show."""

    def operation(self, request: Dict[str, Any]) -> Op:
        """Raises Refused for a request that is not understood."""
        known: Dict[str, Callable[[Dict[str, Any]], Op]] = {
            "start": self._start, "attach": self._attach, "stop": self._stop, "mount": self._mount,
            **dict.fromkeys(self._deeds, self._begin),
            "undo": self._undo, "disarm": self._disarm, "undo-all": lambda request: self.undo_all(),
            "status": self._status, "capabilities": lambda request: capabilities.probe(),
        }  # fmt: skip
        do = request.get("do")
        if do not in known:
            raise Refused("there is no request %r; there are: %s" % (do, ", ".join(known)))
        if do in self._deeds or do in ("undo", "disarm"):
            fault = request.get("fault")
            if not isinstance(fault, str) or not net.FAULT_ID.match(fault):
                raise Refused("fault: %r is not an id of letters, digits and _" % (fault,))
        return known[str(do)](request)

    # ---- servers -----------------------------------------------------------------------------------------------------

    def _start(self, request: Dict[str, Any]) -> Op:
        servers = self.host.servers
        if "server" in request:
            definition = check_definition(request["server"])
            old = servers.get(definition["name"])
            if old is not None and old.who is not None:
                raise Refused("%s runs already, as process %d" % (old.name, old.who.pid))
            servers[definition["name"]] = ServerProcess(self.host.folder, definition, self.host.notify)
            server = servers[definition["name"]]
            if request.get("booted"):
                server.report_disk()
            if definition.get("watch"):
                self.host.promise_files.watch(server.name, definition["disk"], server.wrote)
        else:
            server = self.host.server(request)
        return (yield from self.host.bring_up(server))

    def _attach(self, request: Dict[str, Any]) -> Op:
        definition = check_attached(request.get("server"))
        server = AttachedServer(
            self.host.folder, definition, self.host.notify, self.host.later, self.host.tell_guardian
        )
        verified = yield from server.watch()
        self.host.servers[server.name] = server
        self.host.tell_guardian()
        return verified

    def _stop(self, request: Dict[str, Any]) -> Op:
        try:
            return (yield from self.host.server(request).end("kill" if request.get("how") == "kill" else "stop"))
        finally:
            self.host.tell_guardian()  # of a server that did not start again, too

    def _mount(self, request: Dict[str, Any]) -> Op:
        path = request.get("path")
        if not isinstance(path, str) or not os.path.isabs(path):
            raise Refused("path: %r is not an absolute path" % (path,))
        yield from ()
        if request.get("mapped"):
            self.host.disk = MappedDisk(path)
            self.host.tell_guardian()
            yield from self.host.disk.change(self.host.disk.mount, MOUNT_S)
            return {"disk": self.host.disk.place.name}
        self.host.volume = Volume(path)
        self.host.tell_guardian()
        self.host.volume.mount()
        return {"free_bytes": self.host.volume.free_bytes()}

    def end_servers(self, gracefully: bool) -> Op:
        """Stop every server for good."""
        ended: Dict[str, Any] = {}
        try:
            for server in self.host.servers.values():
                ended[server.name] = yield from server.end("stop" if gracefully else "kill")
        finally:
            self.host.tell_guardian()
        return ended

    # ---- faults ------------------------------------------------------------------------------------------------------

    def _begin(self, request: Dict[str, Any]) -> Op:
        fault_id, deed = request["fault"], self._deeds[request["do"]]
        try:
            return (yield from deed.begin(request))
        except (Refused, OSError) as refused:
            if fault_id in self._in_force():
                yield from self._give_back_refused(fault_id, refused)
            raise

    def _give_back_refused(self, fault_id: str, refused: Exception) -> Generator[float, None, None]:
        """What a fault holds that did not come into effect.

        The guardian is not told: it may be gone, which is why the fault was refused, and to undo too much does no harm.
        """
        try:
            yield from self._give_back(fault_id)
        except (Refused, OSError) as error:
            raise Unsure("%s; and it is not surely given back: %s" % (refused, error)) from None

    def _disarm(self, request: Dict[str, Any]) -> Op:
        """A fault that has begun goes on."""
        yield from ()
        return {"disarmed": self.host.triggers.disarm(request["fault"], "it was disarmed")}

    def _undo(self, request: Dict[str, Any]) -> Op:
        self.host.triggers.disarm(request["fault"], "it was undone before its event came")
        verified = yield from self._give_back(request["fault"])
        self._tell_guardian_that_less_is_in_force()
        return verified or {"not_in_force": True}

    def _tell_guardian_that_less_is_in_force(self) -> None:
        """One that is gone undoes nothing, and one that was not told undoes too much, which does no harm."""
        with contextlib.suppress(Refused):
            self.host.tell_guardian()

    def _give_back(self, fault_id: str) -> Op:
        """All that the fault holds.

        If it does not show that all is given back, that is looked at once more when it is asked for again.
        """
        again = fault_id in self._unsure
        self._unsure.add(fault_id)
        verified: Dict[str, Any] = {}
        for deed in self._deeds.values():
            verified.update((yield from deed.give_back(fault_id, again)))
        self._unsure.discard(fault_id)
        return verified

    def _in_force(self) -> List[str]:
        return sorted({fault for deed in self._deeds.values() for fault in deed.faults()})

    def held(self) -> List[str]:
        """The faults that may be in force."""
        return sorted(self._unsure.union(self._in_force()))

    def undo_all(self) -> Op:
        """Everything but the down: a killed server stays down."""
        self.host.triggers.disarm_all("every fault was undone")
        faults, problems = self.held(), []
        stuck: Set[str] = set()
        for deed in self._deeds.values():
            held = deed.faults()
            try:
                yield from deed.heal()
            except (Refused, OSError) as error:
                problems.append(str(error))
                stuck.update(held)
        self._unsure = stuck  # they are looked at once more when they are undone one by one
        if problems:
            raise Refused("; ".join(problems))
        self._tell_guardian_that_less_is_in_force()
        return {"faults": faults}

    # ---- what is so ------------------------------------------------------------------------------------------------

    def status(self) -> Dict[str, Any]:
        servers = {name: one.status() for name, one in self.host.servers.items()}
        return {"faults": self._in_force(), "armed": self.host.triggers.faults, "servers": servers}

    def _status(self, request: Dict[str, Any]) -> Op:
        yield from ()
        return {**self.status(), "packets": self.host.rules.packets()}
