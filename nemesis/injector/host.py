"""This host, as the injector holds it: its servers, its rules and queues of the network, and the guardian's orders."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import Any, Callable, Dict, Iterable, Optional

from onethrone.nemesis.injector import net, queues
from onethrone.nemesis.injector.attached import AttachedServer
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.mapped_disk import MappedDisk
from onethrone.nemesis.injector.processes import Op, ServerProcess
from onethrone.nemesis.injector.state_files import WatchedDisks
from onethrone.nemesis.injector.triggers import Later, Triggers
from onethrone.nemesis.injector.volume import Volume, unmount
from onethrone.nemesis.injector.wall_clock import ShiftedClock


class Host:
    """What deeds work on.  `notify` sends an event to the controller, `guard` tells the guardian what to undo."""

    def __init__(
        self,
        folder: str,
        notify: Callable[..., None],
        later: Later,
        guard: Callable[[Dict[str, Any]], None],
    ) -> None:
        self.folder = folder
        self.notify = notify
        self.later = later
        self._guard = guard
        self.rules = net.Rules(folder)
        self.queues = queues.Queues()
        self.volume: Optional[Volume] = None
        """The file system of the servers' data, where a run may fill it."""
        self.disk: Optional[MappedDisk] = None
        """Their disk, where a run may make it slow or let it fail."""
        self.clock = ShiftedClock()
        self.triggers = Triggers(later)
        self.promise_files = WatchedDisks()
        self.servers: Dict[str, ServerProcess] = {}

    def server(self, request: Dict[str, Any]) -> ServerProcess:
        """The server that a request is about.  Raises Refused."""
        name = request.get("name", "server")
        if not isinstance(name, str) or name not in self.servers:
            raise Refused("no server %r was ever started here" % (name,))
        return self.servers[name]

    def bring_up(self, server: ServerProcess) -> Op:
        """Starts it, with the guardian told of its process as soon as there is one."""
        coming = server.start()
        try:
            while True:
                try:
                    delay = next(coming)
                except StopIteration as stop:
                    verified: Dict[str, Any] = stop.value
                    return verified
                self.tell_guardian()
                yield delay
        finally:
            self.tell_guardian()

    def end(self) -> bool:
        """At the resident's end, at once: nothing of ours is left in force, and no server of ours.

        False: something could not be undone, and is left to the guardian.
        """
        with contextlib.suppress(Refused):
            self.rules.heal()
        self.rules.close()
        undone = [not self.rules.faults, *map(queues.delete_root, self.queues.devices())]
        for server in self.servers.values():
            undone.append(server.leave())
            for name in ("clock-" + server.name, "clock-%s.new" % server.name, ".nft.history"):
                try:
                    os.unlink(os.path.join(self.folder, name))
                except OSError:
                    continue
        if self.volume is not None:
            unmount(self.volume.path)
        if self.disk is not None:
            self.disk.end()
        self.clock.faults.clear()
        try:
            self.clock.put()
        except Refused as error:
            print(error, file=sys.stderr, flush=True)
            return False
        return all(undone)

    def reap(self) -> None:
        for server in self.servers.values():
            server.reap()

    def tell_guardian(self, table: bool = False, devices: Iterable[str] = ()) -> None:
        """What would have to be undone now; `table` and `devices` are about to be used."""
        running = [server for server in self.servers.values() if server.who is not None and not server.attached]
        attached = [server for server in self.servers.values() if isinstance(server, AttachedServer)]
        bent = [server.clock for server in self.servers.values() if server.clock is not None]
        self._guard(
            {
                "table": table or bool(self.rules.faults),
                "queues": sorted({*devices, *self.queues.devices()}),
                "servers": [list(server.who) for server in running if server.who is not None],
                "attached": [server.to_guardian() for server in attached],
                "clocks": [clock.to_guardian() for clock in bent],
                "host_clock": self.clock.to_guardian(),
                "mounts": [self.volume.path] if self.volume is not None else [],
                "disk": self.disk.place if self.disk is not None else None,
                "files": [os.path.join(self.folder, name) for name in ("socket", "pid", ".nft.history")]
                + [clock.path for clock in bent],
            }
        )
