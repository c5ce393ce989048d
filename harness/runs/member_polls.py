"""Reads the members back from every server, so that the history can show when a change is decided.

The rules:

1.  While a change is undecided, each running server that is or may be a member is polled every PERIOD_S.
2.  After the first change, a member is also polled until it has listed the decided members since it last started.  The
    checker dates starts by the hosts' clocks, so it may wait for a server that the controller took to be down.
    After that it is polled every RECHECK_S, since a system may lose a change, or drop a member by itself.
3.  A list becomes an op `members` if it differs from that server's last one, or is its first since the latest step's
    `invoke` or its own start.  An answer that was under way at such a moment is dropped.
4.  A server that does not answer lists nothing.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

import msgspec

from onethrone.checker.membership import NONE
from onethrone.checker.schema import Members
from onethrone.harness.results.monitor import ClusterMonitor

LOG = logging.getLogger(__name__)

PERIOD_S = 0.25
"""Seconds between an answer and the next request to the same server."""
SLOW_PERIOD_S = 1.0
"""After a slower answer, the pause is as long as that took, up to this many seconds: commands cost CPU time."""
RECHECK_S = 5.0
"""Seconds between two requests to a server that has listed the decided members."""
JOIN_S = 8.0
"""Maximum seconds to wait at the end for the requests that are under way."""


class _Round(NamedTuple):
    """A list is current while neither of these counts changes."""

    steps: int
    stops: int


class MemberPolls:
    """Polls each server from a thread of its own, from the first `on_invoke` until `stop`.

    Args:
        hosts: All hosts of the run, in order.
        query: Returns what the server on a host lists, or raises.
    """

    def __init__(self, hosts: Iterable[str], query: Callable[[str], Members], monitor: ClusterMonitor) -> None:
        self._hosts = list(hosts)
        self._query = query
        self._monitor = monitor
        self._lock = threading.Lock()
        self.problems: dict[str, str] = {}
        """By host, why its last poll got no list."""
        self._steps = 0
        self._last: dict[str, tuple[_Round, Members]] = {}
        self._stopped = threading.Event()
        self._threads = [
            threading.Thread(target=self._watch, args=(host,), name=f"members {host}", daemon=True)
            for host in self._hosts
        ]

    def on_invoke(self, record: Callable[[], object]) -> None:
        """Call `record`, which records the `invoke` of a step, and forget every list."""
        with self._lock:
            record()
            self._steps += 1
            for thread in self._threads if self._steps == 1 else ():
                thread.start()

    def lists(self) -> dict[str, Members]:
        """By host, what its server has listed last, if that was since the latest `invoke` and its own start."""
        with self._lock:
            return {host: members for host, (round_, members) in self._last.items() if round_ == self._round(host)}

    def stop(self) -> None:
        """Stop polling."""
        self._stopped.set()
        until = time.monotonic() + JOIN_S
        for thread in filter(threading.Thread.is_alive, self._threads):
            thread.join(max(0.0, until - time.monotonic()))

    def _round(self, host: str) -> _Round:
        return _Round(self._steps, self._monitor.processes.stops[host])

    def _is_due(self, host: str, idle_s: float) -> bool:
        listed, membership = self.lists().get(host), self._monitor.members.membership
        with self._monitor.lock:
            may_be_member = self._monitor.processes.all_running([host]) and membership.possible_roles(host) != {NONE}
            return may_be_member and (membership.has_undecided or listed != membership.members or idle_s >= RECHECK_S)

    def _watch(self, host: str) -> None:
        took_s = polled = 0.0
        while not self._stopped.wait(max(PERIOD_S, min(took_s, SLOW_PERIOD_S))):
            began = time.monotonic()
            try:
                if self._is_due(host, began - polled):
                    polled = began
                    self._poll(host)
            except Exception as error:  # noqa: BLE001 - a plug-in's code, against a server that may be down or paused
                if (problem := str(error) or type(error).__name__) != self.problems.get(host):
                    self.problems[host] = problem
                    LOG.info("%s: cannot list the members: %s", host, problem)
            took_s = time.monotonic() - began

    def _poll(self, host: str) -> None:
        round_ = self._round(host)
        members = self._in_order(self._query(host))
        self.problems.pop(host, None)
        with self._lock:
            if round_ == self._round(host) and self._last.get(host) != (round_, members):
                self._monitor.report(host, "members", msgspec.to_builtins(members), controller_ns=time.monotonic_ns())
                self._last[host] = round_, members

    def _in_order(self, members: Members) -> Members:
        """Raises ValueError for a list that the checker would refuse."""
        listed = [*members.voters, *members.learners]
        if not members.voters or len(set(listed).intersection(self._hosts)) < len(listed):
            raise ValueError(
                f"the server lists the members {listed}, but they must be distinct hosts of this run, with at least "
                "one voter"
            )
        return Members(*(tuple(sorted(hosts, key=self._hosts.index)) for hosts in (members.voters, members.learners)))
