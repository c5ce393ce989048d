"""The state of this host: its servers, firewall rules, queues and disks, and what the watchdog would have to undo."""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from collections.abc import Iterable, Mapping
from typing import Any, Callable

from onethrone.nemesis.injector.clock.wall_clock import ShiftedClock
from onethrone.nemesis.injector.disk.state_files import StateFileWatcher
from onethrone.nemesis.injector.disk.volume import DataVolume, unmount
from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.network import addresses, net, packet_queues
from onethrone.nemesis.injector.network.dns_control import DnsControl
from onethrone.nemesis.injector.server.processes import Operation, ServerProcess
from onethrone.nemesis.injector.triggers import Later, Triggers


class Host:
    """Everything on this host that actions work on: servers, firewall, queues, clock, DNS and disks.

    `notify` sends an event to the controller, `later` schedules a call, and `send_state` updates the watchdog.
    """

    def __init__(
        self,
        folder: str,
        notify: Callable[..., None],
        later: Later,
        send_state: Callable[[dict[str, Any]], None],
    ) -> None:
        self.folder = folder
        self.notify = notify
        self.later = later
        self._send_state = send_state
        self.rules = net.NftFirewall(folder)
        self.link_verbs: Mapping[str, net.LinkVerb] = {}
        self.queues = packet_queues.Queues()
        self.address = addresses.OwnAddress()
        self.volume: DataVolume | None = None
        """The file system of the servers' data, where a run may fill it."""
        self.data_copies = os.path.join(folder, "data-copies")
        """The folder for copies of the server's data (`nemesis.injector.data_faults`)."""
        self.clock = ShiftedClock()
        self.names = DnsControl()
        self.triggers = Triggers(later)
        self.state_files = StateFileWatcher()
        self.servers: dict[str, ServerProcess] = {}
        self.undo_commands: dict[str, list[list[str]]] = {}
        """By fault, the commands with which the watchdog undoes it. Each must succeed if there is nothing to undo."""

    def server(self, request: dict[str, Any]) -> ServerProcess:
        """Returns the server in the request's `name`, by default the main one. Raises Refused if it is unknown."""
        name = request.get("name", "server")
        if not isinstance(name, str) or name not in self.servers:
            raise Refused("no server %r has been started on this host" % (name,))
        return self.servers[name]

    def bring_up(self, server: ServerProcess) -> Operation:
        """Starts the server with this host's current address, and returns the evidence.

        Updates the watchdog after each step, so that it learns of the new process at once.
        """
        if server.proc is None:
            server.definition = self.address.follow(server.definition)
        operation = server.start()
        try:
            while True:
                try:
                    delay = next(operation)
                except StopIteration as stop:
                    verified: dict[str, Any] = stop.value
                    return verified
                self.update_watchdog()
                yield delay
        finally:
            self.update_watchdog()

    def end(self) -> bool:
        """Undoes all faults, kills our servers and deletes our files at once, because the daemon is exiting.

        Returns False if something could not be undone, and is left to the watchdog.
        """
        with contextlib.suppress(Refused):
            self.rules.heal()
        self.rules.close()
        undone = [not self.rules.faults, *map(packet_queues.delete_root, self.queues.devices())]
        for server in self.servers.values():
            undone.append(server.release())
            for name in ("clock-" + server.name, "clock-%s.new" % server.name, ".nft.history"):
                try:
                    os.unlink(os.path.join(self.folder, name))
                except OSError:
                    continue
        undone.append(addresses.try_restore() is None)
        shutil.rmtree(self.data_copies, ignore_errors=True)
        self.names.end()
        if self.volume is not None:
            undone.append(unmount(self.volume.path))
        self.clock.faults.clear()
        try:
            self.clock.apply()
        except Refused as error:
            print(error, file=sys.stderr, flush=True)
            return False
        return all(undone) and not self.undo_commands

    def reap(self) -> None:
        """Checks each server for an exit, and reports any that it finds."""
        for server in self.servers.values():
            server.reap()

    def update_watchdog(self, table: bool = False, devices: Iterable[str] = ()) -> None:
        """Sends the watchdog everything that it would have to undo if the daemon died now.

        Pass `table` before adding firewall rules, and `devices` before adding queues to them.
        """
        running = [server for server in self.servers.values() if server.proc is not None and not server.is_external]
        external: dict[str, list[dict[str, Any]]] = {}
        for server in self.servers.values():
            if server.is_external:
                external.setdefault(server.watchdog_key, []).append(server.watchdog_state())
        self._send_state(
            {
                "table": table or bool(self.rules.faults),
                "queues": sorted({*devices, *self.queues.devices()}),
                "servers": [list(server.proc) for server in running if server.proc is not None],
                "guardians": [list(tree.guardian) for server in self.servers.values() for tree in server.trees],
                **external,
                "clocks": [server.name for server in self.servers.values() if server.clock is not None],
                "host_clock": self.clock.watchdog_state(),
                "mounts": [self.volume.path] if self.volume is not None else [],
                "commands": [command for commands in self.undo_commands.values() for command in commands],
                "folders": [self.data_copies],
                "files": [os.path.join(self.folder, name) for name in ("socket", "pid", ".nft.history")]
                + self.names.files,
            }
        )
