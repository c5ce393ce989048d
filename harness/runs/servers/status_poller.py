"""Polls the status of servers whose logs alone might get them accused: the checkers' second witness.

A log can fall silent, or use words that its parser does not know.  The server's last report then stands,
and the checkers would blame the server for it.  So each answer goes into the history as an op `status`, and the
checkers compare the two.

The rules:

1.  A server is asked about a group when it has reported nothing on it for PERIOD_S, and either a fault is in force or
    the group's members do not all follow one leader.  That covers a server without a leader, one that is silent since
    its start, one that leads without a quorum, and one that follows a leader that is gone.
2.  A server that does not answer within DEADLINE_S contradicts nothing, and no op is written.
3.  An answer changes no server's state, and is no part of its stream of reports.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from onethrone.harness import ConnectionRefused
from onethrone.harness.common.transitions import Transition
from onethrone.harness.results.monitor import ClusterMonitor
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
Reports = Mapping[str | None, Transition | None]
"""A server's last report by group; None where it has made none since it started."""


class StatusPoller:
    """Polls each server from a thread of its own, between `start` and `stop`."""

    def __init__(
        self,
        queries: Mapping[str, Query],
        addresses: Mapping[str, Sequence[str]],
        sid_by_identity: Mapping[str, int],
        forward: Forward,
        monitor: ClusterMonitor,
    ) -> None:
        """`queries` has the hosts whose servers have a status.  `addresses` are each host's own."""
        self._queries = dict(queries)
        self._addresses = addresses
        self._sid_by_identity = sid_by_identity
        self._forward = forward
        self._monitor = monitor
        self._stopped = threading.Event()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        """Start polling."""
        for host in self._queries:
            thread = threading.Thread(target=self._watch, args=(host,), name=f"status {host}", daemon=True)
            thread.start()
            self._threads.append(thread)

    def replace_query(self, host: str, query: Query | None) -> None:
        """A new server has taken the place of this host's."""
        if query is not None:
            self._queries[host] = query

    def stop(self) -> None:
        """Stop polling.  Waits for the requests that are under way, which have their deadlines."""
        self._stopped.set()
        until = time.monotonic() + 4 * DEADLINE_S
        for thread in self._threads:
            thread.join(max(0.0, until - time.monotonic()))

    def _watch(self, host: str) -> None:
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
        sent_ns = time.monotonic_ns()
        with self.connecting(host) as connect:
            answers = list(self._queries[host](connect, DEADLINE_S))
            error_ns = (time.monotonic_ns() - sent_ns + 1) // 2
        for value in self._values(answers, stale):
            self._monitor.report(host, "status", value, controller_ns=sent_ns + error_ns, error_ns=error_ns)

    @contextmanager
    def connecting(self, host: str) -> Iterator[Connect]:
        """Yields a function that connects to a port of the host's server.  Its connections end with the block."""
        with ExitStack() as connections:

            def connect(port: int) -> SocketLike:
                connection = self._connect(host, port)
                connections.callback(disconnect, connection)
                return connection

            yield connect

    def _connect(self, host: str, port: int) -> SocketLike:
        """A server listens on its host's loopback, or only at one of the host's addresses."""
        own = self._addresses[host]
        # Where hosts share a machine's loopback, 127.0.0.1 may be another host's server.
        *first, last = own[:1] if own[0].startswith("127.") else ("127.0.0.1", *own)
        for address in first:
            with suppress(ConnectionRefused):
                return self._forward(host, address, port, DEADLINE_S)
        return self._forward(host, last, port, DEADLINE_S)

    def _values(self, answers: list[StateReport], stale: Reports) -> Iterator[dict[str, Any]]:
        """The values of the ops `status`."""
        for answer in answers:
            if answer.group not in stale or (answer.role == "LOOKING" and _joining(stale[answer.group])):
                continue
            leader = None if answer.leader is None else self._sid_by_identity.get(answer.leader)
            value = {"role": answer.role, "leader": leader, "epoch": answer.epoch, "group": answer.group}
            yield {name: field for name, field in value.items() if field is not None}


def _joining(report: Transition | None) -> bool:
    """Whether the server has a role and does not serve yet.  Its status says LOOKING then, and that is no conflict."""
    return report is not None and report.role != "LOOKING" and not report.may_serve
