"""Faults that change a server's data, and the repair of a server that cannot cope with the change.

A data fault kills the server, makes a backup of its *good data*, and changes the data directory. Undoing the fault
starts the server on the changed data. That begins a *probation*, which ends in one of three ways:

    the server rejoins (`keep-data`)             the change stays, and the good data is deleted
    it exits by itself                           it is repaired: it starts again with its good data
    it runs, and does not rejoin (`repair`)      it is killed and repaired

The rules:

1.  Only a server that the run started, and whose definition has `data`, is ever touched.
2.  The request is validated before the kill. A failure after the kill is Indeterminate, and the good data is restored.
3.  A fault that begins during an earlier fault's probation reuses that fault's good data, unless the request says that
    the server `serves` again.
4.  A repair is reported as the event `repaired`, between the exit of one process and the start of the next.
5.  All copies are in one folder, which the daemon or its watchdog deletes when it exits.
6.  Only one operation at a time works on the files.

Example: etcd exits at once with an empty directory, because its peers know it as a member. So its `wipe` ends with the
events `started`, `stopped`, `repaired`, `started`.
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
"""A pseudo fault id that keeps the server down during a repair. No real fault can have this id."""


class DataFaults:
    """Applies data faults to this host's server, and repairs the server if it cannot rejoin afterward."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.in_force: set[str] = set()
        self._good = os.path.join(host.data_copies, "good")
        self._has_good = False
        self._on_probation = ""
        """The id of the fault whose probation is in progress, or "" if there is none."""
        self._incomplete = False
        """Whether a change failed halfway."""
        self._copies: dict[float, tuple[float, bool] | str] = {}
        """By `copy_at_s`: when the copy was made and whether it shows one instant, or why there is none."""
        self._busy = False

    @property
    def _server(self) -> ServerProcess:
        """The main server on this host. Raises Refused if none has been started."""
        return self.host.server({})

    def _directory(self) -> DataDirectory:
        """Returns the server's data directory. Raises Refused if faults must not modify it."""
        server = self._server
        if server.is_external:
            raise Refused("Onethrone never modifies the data of an attached server")
        directory = DataDirectory(os.path.dirname(self.host.folder), server.definition.get("data"))
        if (os.path.realpath(self.host.folder) + "/").startswith(directory.path + "/"):
            raise Refused("%s contains the injector's own files" % directory.path)
        return directory

    def _exclusively(self, operation: Operation) -> Operation:
        """Runs the operation once no other operation is working on the data files, and returns its result."""
        while self._busy:
            yield POLL_S
        self._busy = True
        try:
            return (yield from operation)
        finally:
            self._busy = False

    # ---- earlier copies ----------------------------------------------------------------------------------------------

    def plan_copies(self, request: dict[str, Any]) -> Operation:
        """Handles `copy-data`: schedules a copy of the server's data at each of `at_s` seconds from now."""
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
        """Waits `at_s` seconds, and then copies the server's data for a later `restore` fault."""
        if at_s:
            yield at_s
        return (yield from self._exclusively(self._copy(at_s)))

    def _copy(self, at_s: float) -> Operation:
        """Makes the copy of the data that was scheduled for `at_s`, and records its time or its error."""
        try:
            is_consistent = yield from self._directory().copy_to(self._copy_path(at_s))
            self._copies[at_s] = time.monotonic(), is_consistent
        except (Refused, OSError) as error:
            shutil.rmtree(self._copy_path(at_s), ignore_errors=True)
            self._copies[at_s] = str(error)
        return {}

    def _copy_path(self, at_s: float) -> str:
        """Returns the folder for the copy that was scheduled for `at_s`."""
        return os.path.join(self.host.data_copies, "at-%r" % at_s)

    def _earlier_copy(self, request: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        """Returns the folder of the copy that a `restore` asks for, and its age and consistency.

        Raises Refused if there is no such copy.
        """
        at_s = float(request.get("copy_at_s", 0))
        copy = self._copies.get(at_s, "none was made")
        if isinstance(copy, str):
            raise Refused("there is no copy of the server's data from %g s: %s" % (at_s, copy))
        return self._copy_path(at_s), {"copy_age_s": round(time.monotonic() - copy[0], 3), "consistent": copy[1]}

    # ---- a fault -----------------------------------------------------------------------------------------------------

    def apply(self, request: dict[str, Any]) -> Operation:
        """Handles the request `data`: kills the server, changes its data, and returns the evidence."""
        return self._exclusively(self._apply(request))

    def _apply(self, request: dict[str, Any]) -> Operation:
        """Kills the server, backs up its data unless a backup exists, and makes the requested change.

        Raises Refused for an invalid request, and Indeterminate for a failure after the kill.
        """
        fault_id, server, directory = request["fault"], self._server, self._directory()
        self._check(directory, request)
        if self._on_probation and request.get("serves") and server.proc is not None:
            self._delete_backup()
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
        """Raises Refused if the requested change cannot be made to this directory. Modifies nothing."""
        change = request.get("change")
        if change not in CHANGES:
            raise Refused("change: %r is not one of %s" % (change, ", ".join(CHANGES)))
        directory.listing()
        if change == "restore":
            self._earlier_copy(request)
        elif change != "wipe":
            with contextlib.suppress(FileNotFoundError):  # the server is still running, and may delete the file
                offset_in(*directory.choose(request.get("file"), self._rng(request)), request)

    def _rng(self, request: dict[str, Any]) -> random.Random:
        """Returns a new random generator, seeded with the server's data seed and the fault id."""
        return random.Random("%s %s" % (self._server.definition["data"].get("seed"), request["fault"]))

    def _change(self, directory: DataDirectory, request: dict[str, Any]) -> Operation:
        """Wipes, restores, truncates or corrupts the data, as the request says. Returns the evidence."""
        if request["change"] == "wipe":
            files = directory.empty()
            return {"deleted_files": len(files), "files": sorted(files)[:NAMED_MAX]}
        if request["change"] == "restore":
            path, evidence = self._earlier_copy(request)
            changed = yield from directory.fill_from(path)
            return {**evidence, "changed_files": len(changed), "files": changed[:NAMED_MAX]}
        if request["change"] == "truncate":
            return directory.truncate(request, self._rng(request))
        return directory.flip(request, self._rng(request))

    def undo(self, fault_id: str, retry: bool) -> Operation:
        """Starts the server on its changed data, unless another fault keeps it down."""
        if fault_id not in self.in_force:
            return {}
        return (yield from self._exclusively(self._undo(fault_id)))

    def _undo(self, fault_id: str) -> Operation:
        """Ends the fault and starts the server, whose probation begins if no other data fault is active.

        A change that failed halfway is rolled back first.
        """
        server = self._server
        if self._incomplete:
            yield from self._restore_backup()
        self.in_force.discard(fault_id)
        server.down.discard(fault_id)
        own_exits, verified = server.own_exits, {}
        if self._has_good and not self.in_force:
            self._on_probation, verified = fault_id, {"on_probation": True}
            self._in_background(self._watch_probation(fault_id, own_exits))
        try:
            started = (yield from self.host.bring_up(server)) if server.should_run else {}
            return {**verified, **started}
        except (Refused, OSError):
            server.reap()
            if verified and server.own_exits > own_exits:  # `_watch_probation` will repair the server
                return verified
            server.down.add(fault_id)  # so that the next undo tries again
            raise

    def faults(self) -> set[str]:
        """Returns the ids of the active data faults, which keep the server down."""
        return set(self.in_force)

    def heal(self) -> Operation:
        """Ends all data faults, and restores the good data if one was active. Starts no server."""
        return self._exclusively(self._heal())

    def _heal(self) -> Operation:
        """Restores the good data if a fault is active, and forgets all faults. Needs exclusive access."""
        if self.in_force and self._has_good:
            yield from self._restore_backup()
        self.in_force.clear()
        return {}

    def erase(self) -> Operation:
        """Permanently deletes the data of a stopped server, so that a new server can take its place."""
        return self._exclusively(self._erase())

    def _erase(self) -> Operation:
        """Deletes the server's data and its backup, and returns the number of deleted files."""
        yield from ()
        self._delete_backup()
        self._server.data_changed = False
        return {"deleted_files": len(self._directory().empty())}

    # ---- the probation -----------------------------------------------------------------------------------------------

    def end_probation(self, request: dict[str, Any]) -> Operation:
        """Handles `keep-data` (accepts the changed data) and `repair` (restores the good data).

        Does nothing if the probation of the request's fault is already over.
        """
        fault_id = str(request.get("fault"))
        if request["do"] == "keep-data":
            return self._exclusively(self._keep(fault_id))
        return self._exclusively(self._repair(fault_id, "absent"))

    def _watch_probation(self, fault_id: str, own_exits: int) -> Operation:
        """Waits for the fault's probation to end, and repairs the server if it exits before that.

        `own_exits` is the server's number of unrequested exits when the probation began.
        """
        while self._on_probation == fault_id and self._server.own_exits == own_exits:
            yield POLL_S
        return (yield from self._exclusively(self._repair(fault_id, "exited")))

    def _keep(self, fault_id: str) -> Operation:
        """Accepts the changed data and deletes the backup, if the server runs and is on this fault's probation."""
        yield from ()
        if self._on_probation == fault_id and self._server.proc is not None:
            self._delete_backup()
        return {}

    def _repair(self, fault_id: str, why: str) -> Operation:
        """Kills the server, restores its good data and restarts it, if it is on this fault's probation.

        `why` goes into the event `repaired`.
        """
        server = self._server
        if self._on_probation != fault_id or not server.should_run:
            return {}
        server.down.add(REPAIR)
        try:
            yield from server.kill("kill")
            yield from self._restore_backup()
        finally:
            server.down.discard(REPAIR)
        self.host.notify("repaired", server=server.name, fault=fault_id, why=why)
        return (yield from self.host.bring_up(server)) if server.should_run else {}

    def _restore_backup(self) -> Steps:
        """Replaces the server's data with the backup of its good data, and deletes the backup."""
        yield from self._directory().fill_from(self._good)
        self._delete_backup()

    def _delete_backup(self) -> None:
        """Deletes the backup of the good data, and ends the probation."""
        shutil.rmtree(self._good, ignore_errors=True)
        self._has_good = self._incomplete = False
        self._on_probation = ""

    def _in_background(self, operation: Generator[float, None, Any]) -> None:
        """Runs an operation in the event loop without waiting, and reports errors as `repair-failed`."""
        try:
            self.host.later(next(operation), lambda: self._in_background(operation))
        except StopIteration:
            return
        except (Refused, OSError) as error:
            self.host.notify("repair-failed", error=str(error))
