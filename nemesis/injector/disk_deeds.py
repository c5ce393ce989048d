"""Deeds on the disk of the server's data: it is full, is slow, fails, or lies.

A server may end because it cannot write.  When the last fault that kept it from that is over, it is started again.
"""

from __future__ import annotations

import time
from typing import Any, Dict, Set

from onethrone.nemesis.injector.deadlines import PACE
from onethrone.nemesis.injector.deed import Deed
from onethrone.nemesis.injector.errors import Refused, Unsure
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.mapped_disk import TICK_MS
from onethrone.nemesis.injector.processes import Op

FILLING_S = 2.0
"""Maximum seconds to look for an instant at which the server does not write."""


class FillDeed(Deed):
    """`fill`: the file system of the server's data is full."""

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._faults: Set[str] = set()

    def begin(self, request: Dict[str, Any]) -> Op:
        volume, until = self.host.volume, time.monotonic() + PACE.stretched(FILLING_S)
        if volume is None:
            raise Refused("the server's data is on the host's own disk, which is never filled")
        self._faults.add(request["fault"])
        while True:
            try:
                return {"free_bytes": volume.fill()}
            except Refused:
                if time.monotonic() > until:
                    raise
            yield 0.01

    def give_back(self, fault_id: str, again: bool) -> Op:
        """A server that ended meanwhile is started again, unless another fault has it down."""
        volume = self.host.volume
        if volume is None or not (again or fault_id in self._faults):
            return {}
        self._faults.discard(fault_id)
        if self._faults:
            return {"held_full_by": sorted(self._faults)}
        return {"free_bytes": volume.empty(), **(yield from start_ended(self.host))}

    def faults(self) -> Set[str]:
        return set(self._faults)

    def heal(self) -> Op:
        yield from ()
        if self._faults and self.host.volume is not None:
            self.host.volume.empty()
        self._faults.clear()
        return {}


class DiskDeed(Deed):
    """`disk`: each read and write of the server's disk takes longer (`delay_ms`), or no write succeeds (`fails`)."""

    def begin(self, request: Dict[str, Any]) -> Op:
        disk, delay_ms = self.host.disk, request.get("delay_ms")
        if disk is None:
            raise Refused("the server's data is on the host's own disk, which is never made slow or broken")
        if disk.lying:
            raise Refused("%s makes the disk lie" % disk.lying)
        if request.get("fails"):
            disk.failing.add(request["fault"])
        elif isinstance(delay_ms, (int, float)) and delay_ms > 0:
            disk.delays[request["fault"]] = delay_ms
        else:
            raise Refused("delay_ms: %r is not a number above 0" % (delay_ms,))
        verified = yield from disk.change(disk.put)
        written = yield from disk.write()
        if disk.failing and not written.error:
            raise Refused("a write to the disk of %s succeeded" % disk.path)
        if written.took_ms < sum(disk.delays.values()) - TICK_MS:
            raise Refused("a write to the disk of %s took only %.0f ms" % (disk.path, written.took_ms))
        return {**verified, "write_ms": written.took_ms, "write_error": written.error}

    def give_back(self, fault_id: str, again: bool) -> Op:
        disk = self.host.disk
        if disk is None or not (again or fault_id in self.faults()):
            return {}
        disk.delays.pop(fault_id, None)
        disk.failing.discard(fault_id)
        verified = yield from disk.change(disk.put)
        written = yield from disk.write()
        if written.error and not disk.failing:
            raise Refused("a write to the disk of %s still fails: %s" % (disk.path, written.error))
        verified.update(write_ms=written.took_ms, write_error=written.error)
        if not disk.failing:
            verified.update((yield from start_ended(self.host)))
        return verified

    def faults(self) -> Set[str]:
        disk = self.host.disk
        return set() if disk is None else {*disk.delays, *disk.failing}

    def heal(self) -> Op:
        if self.host.disk is not None and self.faults():
            self.host.disk.delays.clear()
            self.host.disk.failing.clear()
            yield from self.host.disk.change(self.host.disk.put)
        return {}


class LieDeed(Deed):
    """`lie`: the server's disk acknowledges writes and drops them.

    The kernel's cache hides that.  So the fault ends as a crash would: the server is killed, and the cache is dropped.
    """

    def begin(self, request: Dict[str, Any]) -> Op:
        disk = self.host.disk
        if disk is None:
            raise Refused("the server's data is on the host's own disk, which is never made to lie")
        if disk.lying or disk.delays or disk.failing:
            raise Refused("another fault holds the disk of %s" % disk.path)
        disk.lying = request["fault"]
        try:
            return (yield from disk.change(disk.lie))
        except (Refused, OSError) as error:  # a plain refusal would let the checkers accuse a server that forgot
            raise Unsure("%s; it may have dropped writes" % error) from None

    def give_back(self, fault_id: str, again: bool) -> Op:
        """The fault holds the server down after this, so `KillDeed` starts it again."""
        disk = self.host.disk
        if disk is None or disk.lying != fault_id:
            return {}
        for server in self.host.servers.values():
            server.down.add(fault_id)
            yield from server.kill("kill")
        return (yield from disk.change(disk.forget))

    def faults(self) -> Set[str]:
        disk = self.host.disk
        return {disk.lying} if disk is not None and disk.lying else set()

    def heal(self) -> Op:
        for fault_id in self.faults():
            yield from self.give_back(fault_id, False)
        return {}


def start_ended(host: Host) -> Op:
    """Start each server that ended by itself, unless a fault has it down."""
    verified: Dict[str, Any] = {}
    for server in host.servers.values():
        if server.who is None and server.wanted and not server.down:
            verified.update((yield from host.bring_up(server)))
    return verified
