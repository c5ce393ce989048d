"""The sync supervisor: a process that intercepts each disk sync of a server, and allows, delays or fails it.

At each start, the server passes through a wrapper that traps its syncs and sends us the seccomp listener
(`nemesis.injector.disk.seccomp`). The injector starts one supervisor per server, and sends it the faults
(`nemesis.injector.disk.syncs`). They are connected by the sockets `control`, `door` and `spares`:

    injector --control--> supervisor <--door-- wrapper, which then becomes the server
             <--spares---            <--listeners-- the syncs of the server and of all its descendants

The rules:

1.  A sync is *held* for the sum of the delays that were active when it arrived. When a fault ends, its delay is
    subtracted at once. So a delay that is longer than its fault is a hang.
2.  A sync fails with EIO at once if a failing fault is active when it arrives. A held sync never fails, because its
    server may be paused by then, and would see the error long after the fault.
3.  If the injector dies, all faults end. The supervisor keeps running until the last process with a filter is gone.
4.  A copy of each listener is kept in the socket `spares`. If the supervisor dies, syncs therefore block instead of
    failing, until the injector has killed the server.
5.  No signal makes a trapped call fail (`nemesis.injector.disk.restarts`).

A request and its response are one JSON object each, with the same `id`:

    {"do": "begin", "fault": "f1", "delay_ms": 200}     {"filters": 1}          or "fails": true
    {"do": "end", "fault": "f1"}                        `ActiveSyncFault.evidence`
    {"do": "held"}                                      {"threads": [4711]}
    {"do": "follow", "folder": "/run1", "data": {...}}  {}                      from now on, track what is synced
    {"do": "sync-data"}                                 {}                      all data counts as synced
    {"do": "power-off", "within_s": 3}                  {}                      the held syncs wait for the kill
    {"do": "lose"}                                      `UnsyncedWrites.lose`, or {"error": "why not"}

The supervisor also sends {"uncertainty": "why", "lasts": false, "at": 812.3} whenever it may cause an EINTR after all.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import resource
import select
import signal
import socket
import struct
import sys
import time
from typing import Any, Callable, NamedTuple

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.disk import durable_calls, restarts, seccomp
from onethrone.nemesis.injector.disk.data_files import DataDirectory
from onethrone.nemesis.injector.disk.seccomp import TrappedCall
from onethrone.nemesis.injector.disk.unsynced import TICK_S, UnsyncedWrites
from onethrone.nemesis.injector.sandbox import Layers, is_in_container

SYNCS = ("fsync", "fdatasync", "msync", "sync", "syncfs", "sync_file_range")
MESSAGE_BYTES = 1 << 17
"""Maximum length of a request or an answer."""
TRAPS: dict[str, seccomp.Condition] = {**dict.fromkeys(SYNCS), **restarts.TRAPS}
"""What is trapped for every server with a supervisor."""
_MS_SYNC, _RANGE_WAITS = 4, 1 | 4


def waits_for_disk(call: TrappedCall) -> bool:
    """Returns True if the call is a sync that waits for the disk. msync and sync_file_range do not always wait."""
    if call.name == "msync":
        return bool(call.args[2] & _MS_SYNC)
    if call.name == "sync_file_range":
        return bool(call.args[3] & _RANGE_WAITS)
    return call.name in SYNCS


class ActiveSyncFault:
    """An active fault that delays or fails syncs, with statistics on the syncs that it has affected."""

    def __init__(self, delay_s: float, fails: bool) -> None:
        self.delay_s, self.fails = delay_s, fails
        self.syncs = 0
        self.killed = 0
        """The syncs whose server died while they were held."""
        self._served = 0
        """The syncs that waited for all of their delay."""
        self._served_s = self._longest_s = 0.0

    def note_wait(self, held_s: float, in_full: bool) -> None:
        """Records that a sync was held for `held_s`. `in_full` means that it waited for its whole delay."""
        self._longest_s = max(self._longest_s, held_s)
        if in_full:
            self._served += 1
            self._served_s += held_s

    def evidence(self) -> dict[str, Any]:
        """Returns the number of `syncs` that the fault affected.

        A delay adds `longest_ms`, the `mean_ms` of complete waits, and the number of syncs whose server was `killed`
        meanwhile.
        """
        evidence: dict[str, Any] = {"syncs": self.syncs}
        if self.delay_s and self.syncs:
            evidence["longest_ms"] = round(self._longest_s * 1000, 1)
        if self.killed:
            evidence["killed"] = self.killed
        if self._served:
            evidence["mean_ms"] = round(self._served_s / self._served * 1000, 1)
        return evidence


class HeldSync(NamedTuple):
    """A sync that is being delayed, with its monotonic arrival time and the faults that delay it."""

    call: TrappedCall
    since: float
    faults: list[ActiveSyncFault]

    @property
    def due(self) -> float:
        """The monotonic time at which the sync may proceed."""
        return self.since + sum(fault.delay_s for fault in self.faults)


class Supervisor:
    """Answers one server's trapped system calls according to the active faults, and the injector's requests."""

    def __init__(self, control: socket.socket, door: socket.socket, spares: socket.socket) -> None:
        self._traps = dict(TRAPS)
        self._tracer = restarts.Tracer(self._traps, self._report_uncertainty)
        self._writes: UnsyncedWrites | None = None
        self.requests: dict[str, Callable[[dict[str, Any]], dict[str, Any]]] = {
            "begin": self._begin,
            "end": lambda request: self._end(request["fault"]),
            "held": lambda request: {"threads": list(self._held)},
            "follow": self._follow,
            "power-off": self._power_off,
        }
        self._control, self._door, self._spares = control, door, spares
        self._injector: int | None = os.getppid()
        self._faults: dict[str, ActiveSyncFault] = {}
        self._held: dict[int, HeldSync] = {}
        """By thread."""
        self._listeners: dict[int, seccomp.Listener] = {}
        self._poll = select.poll()
        for descriptor in (control.fileno(), door.fileno(), self._tracer.descriptor):
            self._poll.register(descriptor, select.POLLIN)

    def serve(self) -> None:
        """Runs the event loop until the injector and all processes with a filter are gone."""
        tick_at = time.monotonic() + TICK_S
        while self._injector is not None or self._listeners:
            if self._writes is not None and time.monotonic() >= tick_at:
                self._writes.tick()
                tick_at = time.monotonic() + TICK_S
            for descriptor, events in self._poll.poll(1000 * self._release_due()):
                if descriptor in self._listeners:
                    self._on_listener(descriptor, events)
                elif descriptor == self._tracer.descriptor:
                    self._tracer.serve()
                elif descriptor == self._door.fileno():
                    self._on_wrapper()
                else:
                    self._on_request()

    # ---- syncs ----

    def _on_listener(self, descriptor: int, events: int) -> None:
        """Handles a listener's next trapped call, or closes the listener if all its processes are gone."""
        if events & select.POLLHUP:
            for held in [held for held in self._held.values() if held.call.listener == descriptor]:
                self._forget(held, in_full=False)
                for fault in held.faults:
                    fault.killed += 1
            self._poll.unregister(descriptor)
            del self._listeners[descriptor]
            os.close(descriptor)
        elif events & select.POLLIN and (call := self._listeners[descriptor].receive()):
            self._on_call(call)

    def _on_call(self, call: TrappedCall) -> None:
        """Fails a trapped call with EIO, delays it, or lets it proceed, depending on the active faults."""
        delays = [fault for fault in self._faults.values() if fault.delay_s]
        # sync(2) cannot return an error.
        failing = [fault for fault in self._faults.values() if fault.fails and call.name != "sync"]
        if failing and waits_for_disk(call) and call.pid not in self._held:
            for fault in failing:
                fault.syncs += 1
            seccomp.answer(call, errno.EIO)
        elif not (delays and waits_for_disk(call)):
            self._answer(call)
        elif call.pid in self._held:  # a signal has restarted it
            self._held[call.pid] = self._held[call.pid]._replace(call=call)
        else:
            self._held[call.pid] = HeldSync(call, time.monotonic(), delays)
            for fault in delays:
                fault.syncs += 1

    def _release_due(self) -> float:
        """Lets the syncs proceed whose delay is over. Returns the seconds until the next check."""
        for held in [held for held in self._held.values() if held.due <= time.monotonic()]:
            self._forget(held, in_full=True)
            self._answer(held.call)
        return min([TICK_S, *(max(0.0, held.due - time.monotonic()) for held in self._held.values())])

    def _forget(self, held: HeldSync, in_full: bool) -> None:
        """Removes a held sync without answering it, and records its wait in its faults' statistics."""
        del self._held[held.call.pid]
        for fault in held.faults:
            fault.note_wait(time.monotonic() - held.since, in_full)

    def _answer(self, call: TrappedCall) -> None:
        """Shows a trapped call to the tracer or the tracker of unsynced writes, and then lets it proceed."""
        if call.name in restarts.TRAPS:
            self._tracer.observe(call)
        elif self._writes is not None:
            durable_calls.observe(self._writes, call)
        seccomp.answer(call)

    # ---- the wrapper and the injector ----

    def _on_wrapper(self) -> None:
        """Receives the seccomp listener of a newly started server, and tells its wrapper to continue.

        Anybody can send to the socket `door`, so messages from other processes are ignored. Exits if the wrapper could
        not install its filter.
        """
        text, ancillary, _, address = self._door.recvmsg(256, socket.CMSG_SPACE(12) + socket.CMSG_SPACE(4))
        fields = {kind: struct.unpack("%di" % (len(data) // 4), data) for _, kind, data in ancillary}
        descriptors = fields.get(socket.SCM_RIGHTS, ())
        if not self._is_ours(fields[socket.SCM_CREDENTIALS][0]):
            for descriptor in descriptors:
                os.close(descriptor)
            return
        if not descriptors:
            sys.exit("cannot intercept the server's disk syncs: %s" % text.decode())
        if not restarts.IS_POSSIBLE:
            self._report_uncertainty("interrupted system calls can only be restarted on x86-64", lasts=True)
        if self._writes is not None:  # or a power cut could undo our own changes to the folder between two starts
            self._writes.restart()
        self._listeners[descriptors[0]] = seccomp.Listener(descriptors[0])
        self._poll.register(descriptors[0], select.POLLIN)
        with contextlib.suppress(OSError):  # the injector or the wrapper was killed
            socket.send_fds(self._spares, [b"."], descriptors)
            self._door.sendto(b".", address)

    def _report_uncertainty(self, why: str, lasts: bool) -> None:
        """Tells the injector why we may cause an EINTR. `lasts` means that the risk is permanent."""
        message = {"uncertainty": why, "lasts": lasts, "at": time.monotonic()}
        with contextlib.suppress(OSError):  # the injector is gone, or has enough of them to read
            self._control.send(json.dumps(message).encode(), socket.MSG_DONTWAIT)

    def _is_ours(self, pid: int) -> bool:
        """Returns True if the process descends from the injector and is not in a container."""
        if is_in_container(pid):
            return False
        with contextlib.suppress(ProcessLookupError):
            while pid != self._injector:
                pid = linux.read_process(pid).parent
        return pid == self._injector

    def _on_request(self) -> None:
        """Answers the injector's next request, or ends all faults if the injector is gone."""
        with contextlib.suppress(ConnectionError):
            if message := self._control.recv(MESSAGE_BYTES):
                request = json.loads(message)
                self._control.send(json.dumps({"id": request["id"], **self.requests[request["do"]](request)}).encode())
                return
        self._poll.unregister(self._control)
        self._injector = None
        for fault_id in list(self._faults):
            self._end(fault_id)

    def _follow(self, request: dict[str, Any]) -> dict[str, Any]:
        """Handles `follow`: starts to track unsynced writes. The existing data counts as synced."""
        layers = Layers(*request["data"]["layers"]) if "layers" in (request["data"] or ()) else None
        self._writes = writes = UnsyncedWrites(lambda: DataDirectory(request["folder"], request["data"]), layers)
        self._traps.update(durable_calls.TRAPS)
        self.requests.update({"sync-data": lambda _: writes.settle(), "lose": lambda _: writes.lose()})
        return writes.settle()

    def _power_off(self, request: dict[str, Any]) -> dict[str, Any]:
        """Handles `power-off`: keeps the held syncs waiting for at least `within_s`, until the kill."""
        for held in self._held.values():
            held.faults.append(ActiveSyncFault(time.monotonic() - held.since + request["within_s"], fails=False))
        return {}

    def _begin(self, request: dict[str, Any]) -> dict[str, Any]:
        """Handles `begin`: activates a sync fault, and returns the number of installed seccomp filters."""
        self._faults[request["fault"]] = ActiveSyncFault(request.get("delay_ms", 0) / 1000, request.get("fails", False))
        return {"filters": len(self._listeners)}

    def _end(self, fault_id: str) -> dict[str, Any]:
        """Ends a fault, releases the syncs that only it delayed, and returns its statistics ({} if unknown)."""
        fault = self._faults.pop(fault_id, None)
        if fault is None:
            return {}
        for held in self._held.values():
            if fault in held.faults:
                held.faults.remove(fault)
                fault.note_wait(time.monotonic() - held.since, in_full=False)
        self._release_due()
        return fault.evidence()


def main() -> None:
    """Runs the supervisor. The command-line arguments are the descriptors of the control, door and spares sockets."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    # Each tracked data file needs a descriptor, so raise the soft limit to the hard limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    Supervisor(*(socket.socket(fileno=int(argument)) for argument in sys.argv[1:])).serve()
