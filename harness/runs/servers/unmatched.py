"""Finds the line in which a new leader may have said that it leads, if its parser missed that.

For each server we keep one of the lines since its last state that gave no report: one that speaks of leading, if there
is any, and of those the nearest to the time at which a follower named the server.  It becomes an op `unmatched` if the
server then reports no leadership for `SILENT_NS`.  The line proves nothing.  It only helps you mend your patterns.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from onethrone.harness.systems.reports import LogParser, ServerReport, StateReport

SILENT_NS = 1_000_000_000
"""Longer than the log of a leader lags behind that of its follower."""

_LEADING = re.compile(r"lead|elect|promot|primary|master|\bwon\b|\bactive\b|t(?:ak|ook)\w* over", re.IGNORECASE)


@dataclass
class _Server:
    leads: bool = False
    line: str = ""
    speaks_of_leading: bool = False
    named_ns: int | None = None


def has_matched(parser: LogParser, line: str) -> bool:
    """Whether a parser is known to have understood its last line, even if that changed nothing."""
    ask: Callable[[str], bool] | None = getattr(parser, "has_matched", None)  # optional, so that plug-ins need none
    return ask is not None and ask(line)


class UnmatchedLines:
    """Watches the lines of all servers of one group, each from its own thread.

    Args:
        identities: The identity of each server, by host.
        record: Receives a host, its line, and when a follower named it, in ns.
    """

    def __init__(self, identities: Mapping[str, str], record: Callable[[str, str, int], None]) -> None:
        self._hosts = {identity: host for host, identity in identities.items()}
        self._record = record
        self._servers = {host: _Server() for host in identities}
        self._lock = threading.Lock()

    def feed(self, host: str, line: str, reports: Sequence[ServerReport], now_ns: int) -> None:
        """Takes a server's next line, or "" for one that was understood, and the reports that it gave."""
        if not reports:
            # Only this host's thread writes these fields.  A lock for each line would make all hosts take turns.
            server = self._servers[host]
            if not server.leads and line.strip():
                rank = (_LEADING.search(line) is not None, server.named_ns is None or not server.line)
                if rank > (server.speaks_of_leading, False):
                    server.line, server.speaks_of_leading = line, rank[0]
            return
        with self._lock:
            for report in reports:
                if isinstance(report, StateReport):
                    self._on_state(host, report, now_ns)

    def _on_state(self, host: str, report: StateReport, now_ns: int) -> None:
        leads = report.role == "LEADING"
        named_ns = self._servers[host].named_ns
        is_settled = self._close(host, now_ns) or leads
        self._servers[host] = _Server(leads, named_ns=None if is_settled else named_ns)
        if report.role == "FOLLOWING":
            leader = self._servers.get(self._hosts.get(report.leader or "", ""))
            if leader is not None and not leader.leads and leader.named_ns is None:
                leader.named_ns = now_ns

    def on_stop(self, host: str, now_ns: int) -> None:
        """The server's process has ended, or the run has."""
        with self._lock:
            self._close(host, now_ns)
            self._servers[host] = _Server()

    def _close(self, host: str, now_ns: int) -> bool:
        """Records the server's line if it is due.  Returns whether the server was named long enough ago for that."""
        server = self._servers[host]
        if server.named_ns is None or now_ns - server.named_ns < SILENT_NS:
            return False
        if server.line:
            self._record(host, server.line, server.named_ns)
        return True
