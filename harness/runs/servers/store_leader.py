"""Finds the leader of a primary's DCS, such as etcd under Patroni, for the target `store-leader`.

The DCS servers run as services, so their roles are not in the history. The log readers of `onethrone import` extract
the roles from their logs instead. This is only used to target faults, and no verdict depends on it.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable

from onethrone.harness.systems import registry
from onethrone.harness.systems.logs.log_envelopes import parse_record
from onethrone.harness.systems.logs.log_formats import decided_by
from onethrone.harness.systems.reports import HostTime, StateReport


class StoreLeader:
    """Tracks which of the DCS servers on `hosts` is the leader, from their logs. One thread per host may feed it."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.hosts = tuple(hosts)
        formats = registry.log_formats() if self.hosts else ()
        stores = [store for store in formats if any(store.name in decided_by(database) for database in formats)]
        self._readers = {host: {store: store.reader(host) for store in stores} for host in self.hosts}
        self._lock = threading.Lock()
        self._leaders: list[str] = []

    def feed(self, host: str, line: str) -> None:
        """Reads a host's next log line. Once a log format recognizes a line, only that format is used for the host."""
        record, readers = parse_record(line), self._readers[host]
        if own := next((store for store in readers if store.recognizes(record)), None):
            readers = self._readers[host] = {own: readers[own]}
        for report in (report for reader in readers.values() for report in reader.read(record, HostTime())):
            if isinstance(report, StateReport) and report.granted is None:
                self._note(host, leads=report.role == "LEADING")

    def _note(self, host: str, *, leads: bool) -> None:
        """Notes that the host has just reported that it leads, or that it does not."""
        with self._lock:
            # The list is replaced in one step, because `leader` reads it without the lock.
            others = [other for other in self._leaders if other != host]
            self._leaders = [*others, host] if leads else others

    @property
    def leader(self) -> str | None:
        """The server that most recently became leader and still leads according to its log, or None."""
        return next(reversed(self._leaders), None)
