"""Tracks which server processes are running, which may be paused, and how the others ended."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker.model.schema import State
from onethrone.harness.results.timeline.transitions import typed


class ProcessStates:
    """The state of each server's process. `ClusterMonitor` owns this object, and updates it while holding `lock`."""

    def __init__(self, servers: Iterable[str], lock: threading.RLock) -> None:
        self._lock = lock
        self.running: set[str] = set()
        self.by_age = dict.fromkeys(servers)
        """The servers as an ordered set, beginning with the one whose last start or stop is the oldest."""
        self.stops: Counter[str] = Counter()
        """How often the process on each host has ended."""
        self._exits: dict[str, dict[str, Any]] = {}
        self.rejoining: set[str] = set()
        """The servers that have neither led nor followed since Onethrone stopped them."""
        self.paused: dict[str, Collection[str]] = {}
        """Maps each fault's ID to the servers that the fault may be pausing."""

    def on_report(self, host: str, f: str, value: Any) -> None:
        """Updates a host's process state from a `started` or `stopped` op, named by `f`."""
        self.by_age.pop(host, None)
        self.by_age[host] = None
        if f == "started":
            self.running.add(host)
        else:
            self.running.discard(host)
            self._exits[host] = value if isinstance(value, dict) else {}
            self.stops[host] += 1
            if self._exits[host].get("asked") or self._exits[host].get("how") == "power":
                self.rejoining.add(host)

    def on_state(self, host: str, value: Any) -> None:
        """Marks a restarted server as rejoined if its `state` op shows that it leads or follows."""
        if host in self.rejoining and typed(value | {"evidence": None}, State).has_joined:
            self.rejoining.discard(host)

    def has_exited(self, server: str) -> bool:
        """Returns True if the server has stopped, and has not been started again."""
        return server in self._exits and server not in self.running

    def restarts(self, server: str) -> int:
        """Returns how many times the server has been restarted."""
        with self._lock:
            stops = self.stops[server]
            return stops - 1 if self.has_exited(server) else stops

    def is_paused(self, server: str) -> bool:
        """Returns True if some fault may be pausing the server."""
        with self._lock:
            return any(server in servers for servers in self.paused.values())

    def all_running(self, servers: Iterable[str]) -> bool:
        """Returns True if all of `servers` have started and are still running."""
        return self.running.issuperset(servers)

    def all_exited(self, servers: Iterable[str]) -> bool:
        """Returns True if all of `servers` have exited. Before the first fault, nothing restarts them."""
        with self._lock:
            return all(map(self.has_exited, servers))

    def last_stop(self, server: str) -> dict[str, Any]:
        """Returns the value of the server's latest `stopped` op, or an empty dict if it has never stopped."""
        return self._exits.get(server, {})

    def exit_code(self, server: str) -> int | None:
        """Returns the exit code of a server that is not running, or None if it runs or did not end by exiting."""
        with self._lock:
            end = {} if server in self.running else self._exits.get(server, {})
        return end.get("code") if end.get("how") == "exit" else None
