"""Finds the leader of the store beside a primary, for the target `store-leader`.

The store's servers are services, so their roles are not in the history.  The readers of `onethrone import` find them
in their logs.  This only aims faults, and no verdict rests on it.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable

from onethrone.harness.systems import registry
from onethrone.harness.systems.compose.recognition import decided_by
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.reports import HostTime, StateReport

STORE_LOG = "store-log"
"""The name of the stream that carries the log of a store's server."""


class StoreLeader:
    """Reads the logs of these `hosts`, each from its own thread."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.hosts = tuple(hosts)
        formats = registry.log_formats() if self.hosts else ()
        stores = [one for one in formats if any(one.name in decided_by(database) for database in formats)]
        self._readers = {host: {store: store.reader(host) for store in stores} for host in self.hosts}
        self._lock = threading.Lock()
        self._leaders: list[str] = []

    def feed(self, host: str, line: str) -> None:
        """Read a host's next line.  The first format that recognizes one reads all the later ones."""
        record, readers = parse_record(line), self._readers[host]
        if own := next((store for store in readers if store.recognizes(record)), None):
            readers = self._readers[host] = {own: readers[own]}
        for report in (report for reader in readers.values() for report in reader.read(record, HostTime())):
            if isinstance(report, StateReport) and report.granted is None:
                self._note(host, leads=report.role == "LEADING")

    def _note(self, host: str, *, leads: bool) -> None:
        with self._lock:
            self._leaders = [other for other in self._leaders if other != host] + [host] * leads

    @property
    def leader(self) -> str | None:
        """Of the servers that lead by their logs, the last one to say so."""
        return next(reversed(self._leaders), None)
