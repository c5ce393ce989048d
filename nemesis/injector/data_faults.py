"""Faults that change a server's data, and the way back if the server cannot live with the change.

The model.  Such a fault kills the server, copies its *good data*, and changes the data directory.  Its undo starts the
server on the changed data, which begins a *probation*:

    the server rejoins (`keep-data`)             the change stays, and the good data is deleted
    it exits by itself                           it is repaired: it starts again with its good data
    it runs, and does not rejoin (`repair`)      it is killed and repaired

The rules:

1.  Only a server that the run started, and whose definition has `data`, is ever touched.
2.  What can be checked is checked before the kill.  A failure after it is Indeterminate, and the good data is put back.
3.  A fault that begins before the last one's probation is over shares its good data, unless the server `serves`.
4.  A repair is reported as the event `repaired`, between the end of one process and the start of the next.
5.  All copies are in one folder, which the daemon or its watchdog deletes when it ends.
6.  One operation at a time works on the files.

Example: etcd exits at once with an empty directory, because its peers know it as a member.  So its `wipe` ends with
`started`, `stopped`, `repaired`, `started`.
"""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import time
from collections.abc import Generator
from typing import Any

from onethrone.nemesis.injector.disk.data_files import NAMED_MAX, DataDirectory, Steps, offset_in
from onethrone.nemesis.injector.errors import Indeterminate, Refused
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess

CHANGES = ("wipe", "restore", "truncate", "bitflip")
COPIES_MAX = 8
"""Maximum number of earlier copies that a run may ask for."""
POLL_S = 0.02
REPAIR = "(repair)"
"""Holds the server down during a repair, as a fault would.  No fault has this id."""


class DataFaults:
    """The data faults of this host's server."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.in_force: set[str] = set()
        self._good = os.path.join(host.data_copies, "good")
        self._has_good = False
        self._on_probation = ""
        """The fault whose probation is open."""
        self._incomplete = False
        """Whether a change failed halfway."""
        self._copies: dict[float, tuple[float, bool] | str] = {}
        """By `copy_at_s`: when the copy was made and whether it shows one instant, or why there is none."""
        self._busy = False

    @property
    def _server(self) -> ServerProcess:
        return self.host.server({})

    def _directory(self) -> DataDirectory:
        server = self._server
        if server.attached:
            raise Refused("Onethrone never modifies the data of an attached server")
        directory = DataDirectory(os.path.dirname(self.host.folder), server.definition.get("data"))
        if (os.path.realpath(self.host.folder) + "/").startswith(directory.path + "/"):
            raise Refused("%s contains the injector's own files" % directory.path)
        return directory

    def _alone(self, operation: Operation) -> Operation:
        while self._busy:
            yield POLL_S
        self._busy = True
        try:
            return (yield from operation)
        finally:
            self._busy = False

    # ---- earlier copies ----------------------------------------------------------------------------------------------

    def plan_copies(self, request: dict[str, Any]) -> Operation:
        """`copy-data`: copy the data of the running server at each of these times, in seconds from now."""
        yield from ()
        times = request.get("at_s")
        if not isinstance(times, list) or not all(isinstance(at_s, (int, float)) and at_s >= 0 for at_s in times):
            raise Refused("at_s: must be a list of times in seconds")
        if len({*times, *self._copies}) > COPIES_MAX:
            raise Refused("at_s: at most %d copies are supported" % COPIES_MAX)
        for at_s in times:
            self._in_background(self._copy_later(float(at_s)))
        return {}

    def _copy_later(self, at_s: float) -> Operation:
        if at_s:
            yield at_s
        return (yield from self._alone(self._copy(at_s)))

    def _copy(self, at_s: float) -> Operation:
        try:
            is_consistent = yield from self._directory().copy_to(self._copy_path(at_s))
            self._copies[at_s] = time.monotonic(), is_consistent
        except (Refused, OSError) as error:
            shutil.rmtree(self._copy_path(at_s), ignore_errors=True)
            self._copies[at_s] = str(error)
        return {}

    def _copy_path(self, at_s: float) -> str:
        return os.path.join(self.host.data_copies, "at-%r" % at_s)

    def _earlier_copy(self, request: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        """The path of the copy that a restore asks for, and the evidence of it."""
        at_s = float(request.get("copy_at_s", 0))
        copy = self._copies.get(at_s, "none was made")
        if isinstance(copy, str):
            raise Refused("there is no copy of the server's data from %g s: %s" % (at_s, copy))
        return self._copy_path(at_s), {"copy_age_s": round(time.monotonic() - copy[0], 3), "consistent": copy[1]}

    # ---- a fault -----------------------------------------------------------------------------------------------------

    def apply(self, request: dict[str, Any]) -> Operation:
        """`data`: kill the server, and change its data."""
        return self._alone(self._apply(request))

    def _apply(self, request: dict[str, Any]) -> Operation:
        fault_id, server, directory = request["fault"], self._server, self._directory()
        self._check(directory, request)
        if self._on_probation and request.get("serves") and server.proc is not None:
            self._drop_good()
        self.in_force.add(fault_id)
        server.down.add(fault_id)
        self._on_probation = ""
        try:
            verified = yield from server.kill("kill")
            self.host.update_watchdog()
            if not self._has_good:
                yield from directory.copy_to(self._good)
                self._has_good = True
            self._incomplete = True
            server.data_changed = True
            verified.update((yield from self._change(directory, request)))
            self._incomplete = False
        except (Refused, OSError) as error:
            raise Indeterminate("%s; the server had already been killed" % error) from None
        return verified

    def _check(self, directory: DataDirectory, request: dict[str, Any]) -> None:
        change = request.get("change")
        if change not in CHANGES:
            raise Refused("change: %r is not one of %s" % (change, ", ".join(CHANGES)))
        directory.listing()
        if change == "restore":
            self._earlier_copy(request)
        elif change != "wipe":
            with contextlib.suppress(FileNotFoundError):  # the server still runs
                offset_in(*directory.choose(request.get("file"), self._rng(request)), request)

    def _rng(self, request: dict[str, Any]) -> random.Random:
        return random.Random("%s %s" % (self._server.definition["data"].get("seed"), request["fault"]))

    def _change(self, directory: DataDirectory, request: dict[str, Any]) -> Operation:
        if request["change"] == "wipe":
            files = directory.empty()
            return {"deleted_files": len(files), "files": sorted(files)[:NAMED_MAX]}
        if request["change"] == "restore":
            path, evidence = self._earlier_copy(request)
            changed = yield from directory.fill_from(path)
            return {**evidence, "changed_files": len(changed), "files": changed[:NAMED_MAX]}
        damage = directory.truncate if request["change"] == "truncate" else directory.flip
        return damage(request, self._rng(request))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Start the server on its changed data, unless another fault holds it down."""
        if fault_id not in self.in_force:
            return {}
        return (yield from self._alone(self._undo(fault_id)))

    def _undo(self, fault_id: str) -> Operation:
        server = self._server
        if self._incomplete:
            yield from self._put_back()
        self.in_force.discard(fault_id)
        server.down.discard(fault_id)
        own_exits, verified = server.own_exits, {}
        if self._has_good and not self.in_force:
            self._on_probation, verified = fault_id, {"on_probation": True}
            self._in_background(self._watch_probation(fault_id, own_exits))
        try:
            return {**verified, **((yield from self.host.bring_up(server)) if server.should_run else {})}
        except (Refused, OSError):
            server.reap()
            if verified and server.own_exits > own_exits:  # the probation deals with that
                return verified
            server.down.add(fault_id)  # so that the next undo tries again
            raise

    def faults(self) -> set[str]:
        """The ids of the faults that hold the server down."""
        return set(self.in_force)

    def heal(self) -> Operation:
        """Put the good data back if a fault is in force.  Starts no server."""
        return self._alone(self._heal())

    def _heal(self) -> Operation:
        if self.in_force and self._has_good:
            yield from self._put_back()
        self.in_force.clear()
        return {}

    def erase(self) -> Operation:
        """Delete the data of a server that does not run, for a new one to take its place.  Nothing puts it back."""
        return self._alone(self._erase())

    def _erase(self) -> Operation:
        yield from ()
        self._drop_good()
        self._server.data_changed = False
        return {"deleted_files": len(self._directory().empty())}

    # ---- the probation -----------------------------------------------------------------------------------------------

    def end_probation(self, request: dict[str, Any]) -> Operation:
        """`keep-data` or `repair`.  Does nothing if the probation of that fault is over."""
        fault_id = str(request.get("fault"))
        return self._alone(self._keep(fault_id) if request["do"] == "keep-data" else self._repair(fault_id, "absent"))

    def _watch_probation(self, fault_id: str, own_exits: int) -> Operation:
        while self._on_probation == fault_id and self._server.own_exits == own_exits:
            yield POLL_S
        return (yield from self._alone(self._repair(fault_id, "exited")))

    def _keep(self, fault_id: str) -> Operation:
        yield from ()
        if self._on_probation == fault_id and self._server.proc is not None:
            self._drop_good()
        return {}

    def _repair(self, fault_id: str, why: str) -> Operation:
        server = self._server
        if self._on_probation != fault_id or not server.should_run:
            return {}
        server.down.add(REPAIR)
        try:
            yield from server.kill("kill")
            yield from self._put_back()
        finally:
            server.down.discard(REPAIR)
        self.host.notify("repaired", server=server.name, fault=fault_id, why=why)
        return (yield from self.host.bring_up(server)) if server.should_run else {}

    def _put_back(self) -> Steps:
        yield from self._directory().fill_from(self._good)
        self._drop_good()

    def _drop_good(self) -> None:
        shutil.rmtree(self._good, ignore_errors=True)
        self._has_good = self._incomplete = False
        self._on_probation = ""

    def _in_background(self, operation: Generator[float, None, Any]) -> None:
        """Run an operation for which nobody waits."""
        try:
            self.host.later(next(operation), lambda: self._in_background(operation))
        except StopIteration:
            return
        except (Refused, OSError) as error:
            self.host.notify("repair-failed", error=str(error))
