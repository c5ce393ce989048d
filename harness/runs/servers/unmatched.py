"""Finds the log line in which a new leader probably announced its leadership, if the parser missed it.

For each server, one unparsed line since its last state report is kept. Lines that mention leading are preferred, and
then the line closest to when a follower named the server as its leader. If the server then reports no leadership for
`SILENT_NS`, the line is recorded as an `unmatched` op. It proves nothing, but helps the user to fix their patterns.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from onethrone.harness.systems.reports import LogParser, ServerReport, StateReport

SILENT_NS = 1_000_000_000
"""How long a named leader may stay silent. This is longer than a leader's log lags behind a follower's."""

_LEADING = re.compile(r"lead|elect|promot|primary|master|\bwon\b|\bactive\b|t(?:ak|ook)\w* over", re.IGNORECASE)
_LEADING_PARTS = ("lead", "elect", "promot", "primary", "master", "won", "active", " over")
"""Each match of `_LEADING` contains one of these. They rule out most lines in a fraction of the pattern's time."""


@dataclass
class _Server:
    """One server's best unparsed line so far, and when a follower first named it as leader (`named_ns`)."""

    leads: bool = False
    line: str = ""
    speaks_of_leading: bool = False
    named_ns: int | None = None


def has_matched(parser: LogParser, line: str) -> bool:
    """Returns True if the parser says that it recognized the line, even though that produced no report."""
    ask: Callable[[str], bool] | None = getattr(parser, "has_matched", None)  # optional, so that plug-ins need none
    return ask is not None and ask(line)


def _speaks_of_leading(line: str) -> bool:
    """Returns True if a log line has a word such as "leader" or "promoted"."""
    lowered = line.lower()
    return any(part in lowered for part in _LEADING_PARTS) and _LEADING.search(line) is not None


class UnmatchedLines:
    """Watches the log lines of a single-group cluster for missed leader announcements. One thread per host.

    Args:
        identities: The identity of each server, by host.
        record: Called with a host, its suspected line, and the time in ns at which a follower named it as leader.
    """

    def __init__(self, identities: Mapping[str, str], record: Callable[[str, str, int], None]) -> None:
        self._hosts = {identity: host for host, identity in identities.items()}
        self._record = record
        self._servers = {host: _Server() for host in identities}
        self._lock = threading.Lock()

    def feed(self, host: str, line: str, reports: Sequence[ServerReport], now_ns: int) -> None:
        """Processes a server's next line and its parsed reports. Pass "" for a line that the parser recognized."""
        if not reports:
            # Only this host's thread writes these fields.  A lock for each line would make all hosts take turns.
            server = self._servers[host]
            if not server.leads and line.strip():
                rank = (_speaks_of_leading(line), server.named_ns is None or not server.line)
                if rank > (server.speaks_of_leading, False):
                    server.line, server.speaks_of_leading = line, rank[0]
            return
        with self._lock:
            for report in reports:
                if isinstance(report, StateReport):
                    self._on_state(host, report, now_ns)

    def _on_state(self, host: str, report: StateReport, now_ns: int) -> None:
        """Starts afresh after a server's state report. For a follower, notes when it first named its leader."""
        leads = report.role == "LEADING"
        named_ns = self._servers[host].named_ns
        is_settled = self._close(host, now_ns) or leads
        self._servers[host] = _Server(leads, named_ns=None if is_settled else named_ns)
        if report.role == "FOLLOWING":
            leader = self._servers.get(self._hosts.get(report.leader or "", ""))
            if leader is not None and not leader.leads and leader.named_ns is None:
                leader.named_ns = now_ns

    def on_stop(self, host: str, now_ns: int) -> None:
        """Records the server's suspected line if it is due, and resets, because its process or the run has ended."""
        with self._lock:
            self._close(host, now_ns)
            self._servers[host] = _Server()

    def _close(self, host: str, now_ns: int) -> bool:
        """Records the server's suspected line if it was named leader at least SILENT_NS ago. Returns True if it was."""
        server = self._servers[host]
        if server.named_ns is None or now_ns - server.named_ns < SILENT_NS:
            return False
        if server.line:
            self._record(host, server.line, server.named_ns)
        return True
