"""Polls the servers' status as a cross-check, whenever their logs alone might lead to a violation.

A log can fall silent, or use words that its parser does not know. The server's last report would then stay in effect,
and the checkers would blame the server for it. So each answer is recorded as a `status` op, and the checkers compare
it with the log.

1.  A server is asked about a group when it has reported nothing about it for PERIOD_S, and either a fault is active or
    the group's members do not all follow one leader. That covers a server that has no leader, has been silent since
    its start, leads without a quorum, or follows a leader that is gone.
2.  If a server does not answer within DEADLINE_S, no op is written.
3.  An answer does not change the server's state in the history, and is not part of its stream of reports.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from onethrone.harness import ConnectionRefused
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.timeline.transitions import ServerTransition
from onethrone.harness.systems.reports import StateReport
from onethrone.harness.workloads.connections import disconnect
from onethrone.harness.workloads.interface import Connect, SocketLike

LOG = logging.getLogger(__name__)

PERIOD_S = 1.0
"""Seconds between two requests to one server."""
DEADLINE_S = 2.0
"""Maximum seconds for a connection to open, and for an answer to arrive."""

Forward = Callable[[str, str, int, float], SocketLike]
"""Opens a connection from a host to an address and a port, within a deadline in seconds.  Raises HostError."""
Query = Callable[[Connect, float], Iterable[StateReport]]
"""See `ServerSpec.status`."""
Reports = Mapping[str | None, ServerTransition | None]
"""A server's last report for each group, or None for a group with no report since the server started."""


class StatusPoller:
    """Polls each server's status in a separate thread, between `start` and `stop`."""

    def __init__(
        self,
        queries: Mapping[str, Query],
        addresses: Mapping[str, Sequence[str]],
        sid_by_identity: Mapping[str, int],
        forward: Forward,
        monitor: ClusterMonitor,
    ) -> None:
        """`queries` has a status query for each host that supports one. `addresses` are each host's own."""
        self._queries = dict(queries)
        self._addresses = addresses
        self._sid_by_identity = sid_by_identity
        self._forward = forward
        self._monitor = monitor
        self._stopped = threading.Event()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        """Starts one polling thread per server."""
        for host in self._queries:
            thread = threading.Thread(target=self._watch, args=(host,), name=f"status {host}", daemon=True)
            thread.start()
            self._threads.append(thread)

    def replace_query(self, host: str, query: Query | None) -> None:
        """Switches to the status query of a new server on this host, unless `query` is None."""
        if query is not None:
            self._queries[host] = query

    def stop(self) -> None:
        """Stops polling, and waits a few seconds for the requests in flight."""
        self._stopped.set()
        until = time.monotonic() + 4 * DEADLINE_S
        for thread in self._threads:
            thread.join(max(0.0, until - time.monotonic()))

    def _watch(self, host: str) -> None:
        """Until `stop`, polls one server whenever a report that needs confirming is unchanged for PERIOD_S."""
        before: Reports = {}
        last_problem = ""
        while not self._stopped.wait(PERIOD_S):
            now = self._monitor.reports_to_confirm(host)
            stale = {group: report for group, report in now.items() if before.get(group) is report}
            before = self._monitor.reports(host)
            if not stale:
                continue
            try:
                self._poll(host, stale)
            except Exception as error:  # noqa: BLE001 - a plug-in's code, against a server that may be down or paused
                if str(error) != last_problem:
                    last_problem = str(error)
                    LOG.info("%s: the status query failed: %s", host, error or type(error).__name__)

    def _poll(self, host: str, stale: Reports) -> None:
        """Queries the server's status once, and records a `status` op for each of the groups in `stale`."""
        sent_ns = time.monotonic_ns()
        with self.connecting(host) as connect:
            answers = list(self._queries[host](connect, DEADLINE_S))
            error_ns = (time.monotonic_ns() - sent_ns + 1) // 2
        for value in self._values(answers, stale):
            self._monitor.report(host, "status", value, controller_ns=sent_ns + error_ns, error_ns=error_ns)

    @contextmanager
    def connecting(self, host: str) -> Iterator[Connect]:
        """Yields a function that connects to a port of the host's server. The connections close with the block."""
        with ExitStack() as connections:

            def connect(port: int) -> SocketLike:
                connection = self._connect(host, port)
                connections.callback(disconnect, connection)
                return connection

            yield connect

    def _connect(self, host: str, port: int) -> SocketLike:
        """Connects to a port on the host through SSH, trying its loopback address and then its own addresses."""
        own = self._addresses[host]
        # Where hosts share a machine's loopback, 127.0.0.1 may be another host's server.
        *first, last = own[:1] if own[0].startswith("127.") else ("127.0.0.1", *own)
        for address in first:
            with suppress(ConnectionRefused):
                return self._forward(host, address, port, DEADLINE_S)
        return self._forward(host, last, port, DEADLINE_S)

    def _values(self, answers: list[StateReport], stale: Reports) -> Iterator[dict[str, Any]]:
        """Yields the value of a `status` op for each answer about a group in `stale`."""
        for answer in answers:
            if answer.group not in stale or (answer.role == "LOOKING" and _joining(stale[answer.group])):
                continue
            leader = None if answer.leader is None else self._sid_by_identity.get(answer.leader)
            value = {"role": answer.role, "leader": leader, "epoch": answer.epoch, "group": answer.group}
            yield {name: field for name, field in value.items() if field is not None}


def _joining(report: ServerTransition | None) -> bool:
    """Returns True if the server has a role but does not serve yet. A status of LOOKING is then no contradiction."""
    return report is not None and report.role != "LOOKING" and not report.may_serve
