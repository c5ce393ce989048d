"""Which servers run now, which may be paused, and how the others have ended."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker.schema import State
from onethrone.harness.common.transitions import typed


class ProcessStates:
    """A part of `ClusterMonitor`, which updates it while it holds the `lock`."""

    def __init__(self, servers: Iterable[str], lock: threading.RLock) -> None:
        self._lock = lock
        self.running: set[str] = set()
        self.by_age = dict.fromkeys(servers)
        """First the one that was started or stopped the longest ago."""
        self.stops: Counter[str] = Counter()
        """How often the process on each host has ended."""
        self._exits: dict[str, dict[str, Any]] = {}
        self.rejoining: set[str] = set()
        """The servers that have neither led nor followed since we stopped them."""
        self.paused: dict[str, Collection[str]] = {}
        """By fault, the servers that it may be pausing."""

    def on_report(self, host: str, f: str, value: Any) -> None:
        """Follow an op `started` or `stopped`."""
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
        """Follow an op `state` of a server that runs."""
        if host in self.rejoining and typed(value | {"evidence": None}, State).has_joined:
            self.rejoining.discard(host)

    def has_exited(self, server: str) -> bool:
        """Whether it has run, and does not run now."""
        return server in self._exits and server not in self.running

    def restarts(self, server: str) -> int:
        """How often it has been started again."""
        with self._lock:
            return self.stops[server] - self.has_exited(server)

    def is_paused(self, server: str) -> bool:
        with self._lock:
            return any(server in servers for servers in self.paused.values())

    def all_running(self, servers: Iterable[str]) -> bool:
        """Whether all of these have said that they started, and run."""
        return self.running.issuperset(servers)

    def all_exited(self, servers: Iterable[str]) -> bool:
        """Whether all of these have ended.  Before the first fault nobody starts them again."""
        with self._lock:
            return all(map(self.has_exited, servers))

    def last_stop(self, server: str) -> dict[str, Any]:
        """The value of its latest op `stopped`.  Empty if it has none."""
        return self._exits.get(server, {})

    def exit_code(self, server: str) -> int | None:
        """The code with which a server that is not running has exited; None for any other."""
        with self._lock:
            end = {} if server in self.running else self._exits.get(server, {})
        return end.get("code") if end.get("how") == "exit" else None
