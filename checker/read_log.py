"""Finds stale reads in one pass over the ops of clients (docs/judging.md, "linearizable-reads").

A value is *due* for a read if the op that committed it has an earlier time than the read's `invoke`.  A read that ends
as `ok` without a value that is due is *stale*.  Equal times accuse nobody.

    create 7   invoke    ok                                      the op that commits 7
    read 7          invoke      ok null                          concurrent, so either answer is right
    read 7                         invoke    ok null             stale; its age is the time from that op to its invoke
    read 7                         invoke    info                proves nothing

Clients' ops are consumed ahead of the servers' reports.  So a read that is stale, or got no answer, waits in a queue
until the sorted ops reach its `invoke`.  `observe` then notes who led.

Memory: the ops that committed the last `COMMITS_MAX` values or more, `READS_MAX` reads, and the time of each.  An
older value counts as committed when the last forgotten one was.  That can only make a read look less stale than it was.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, Final

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.exposure import Times
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER

COMMITS_MAX: Final = 5_000
"""Number of values in each of the two generations whose commit is remembered."""

READS_MAX = 100_000
"""Maximum number of stale reads that are kept, and of reads in the queue.  Further stale reads are only counted."""

_time_of = attrgetter("time")


class StaleRead:
    """A read that missed `value`.  `commit` is the op that committed it, or None if that was forgotten."""

    __slots__ = ("age_ns", "causes", "commit", "faults", "invoke", "ok", "successor", "value")

    def __init__(self, invoke: Op, ok: Op, value: int, commit: Op | None, age_ns: int) -> None:
        self.invoke = invoke
        self.ok = ok
        self.value = value
        self.commit = commit
        self.age_ns = age_ns
        self.faults: list[dict[str, Any]] = []
        """The faults that may have been active at its `invoke`."""
        self.causes: list[dict[str, Any]] = []
        """The data faults that explain it (`checker.forgetting`)."""
        self.successor: str | None = None
        """The host that led instead, if the read's server still believed that it led."""


class ReadLog:
    """The reads of a history.  `ClientRecord` feeds it, since that decides which values are committed."""

    def __init__(self, *, is_timed: bool = False) -> None:
        self.invokes: dict[Process, Op] = {}
        """For each client, the first `invoke` of a `read` since its last completion of one."""
        self.commits: dict[int, Op] = {}
        """Value -> the op that committed it, for the newest values."""
        self.older_commits: dict[int, Op] = {}
        self._forgotten_until = -FOREVER
        """The greatest time, in ns, of the commits that were forgotten."""
        self.checked = 0
        """The number of reads that were answered, and for which a value was due."""
        self.is_timed = is_timed
        self.checked_at = Times()
        """When they were answered, if `is_timed`.  That costs time, and only a claim about reads needs it."""
        self.stale: list[StaleRead] = []
        self.more_stale = 0
        """Stale reads beyond `READS_MAX`."""
        self.refused = 0
        """The number of reads that got no answer from a leader that was paused, without a quorum, or replaced."""
        self._queue: list[tuple[int, int, str, StaleRead | None]] = []
        """A heap of the reads that wait for `observe`: the time and index of the `invoke`, and the server."""
        self.next_time = FOREVER
        """The least time in the queue, in ns."""

    def next_generation(self) -> None:
        """Forgets `older_commits`, and replaces them with `commits`, which start empty again."""
        latest = max(map(_time_of, self.older_commits.values()), default=-FOREVER)
        self._forgotten_until = max(self._forgotten_until, latest)
        self.older_commits, self.commits = self.commits, {}
        self.checked_at.pack()

    def _committed_at(self, value: int) -> int:
        commit = self.commits.get(value) or self.older_commits.get(value)
        return self._forgotten_until if commit is None else commit.time

    def read(self, ok: Op, is_committed: bool) -> None:
        """Checks a well-formed `ok` of a `read`.  `is_committed` says whether its key was committed before it."""
        invoke = self.invokes.pop(ok.process, None)
        key, result = ok.value
        if invoke is None or not is_committed or self._committed_at(key) >= invoke.time:
            return
        if result is not None:
            self._check(ok)
        elif invoke.server == ok.server and invoke.value in (None, key, [key, None]):
            self._add_stale(invoke, ok, key)  # otherwise it may answer an earlier request

    def read_all(self, invoke: Op, ok: Op, missing: Iterable[int]) -> None:
        """Checks a `read-all`, given the committed values that it lacks.  Only a stale one counts as checked."""
        oldest = min(missing, key=self._committed_at, default=None)
        if oldest is not None and self._committed_at(oldest) < invoke.time:
            self._add_stale(invoke, ok, oldest)

    def unanswered(self, op: Op) -> None:
        """Records that a `read` ended as `fail` or `info`."""
        invoke = self.invokes.pop(op.process, None)
        if invoke is not None and len(self._queue) < READS_MAX:
            self._enqueue(invoke, None)

    def _check(self, ok: Op) -> None:
        self.checked += 1
        if self.is_timed:
            self.checked_at.recent.append(ok.time)

    def _add_stale(self, invoke: Op, ok: Op, value: int) -> None:
        self._check(ok)
        if len(self.stale) >= READS_MAX:
            self.more_stale += 1
            return
        commit = self.commits.get(value) or self.older_commits.get(value)
        age_ns = invoke.time - (self._forgotten_until if commit is None else commit.time)
        read = StaleRead(invoke, ok, value, commit, age_ns)
        self.stale.append(read)
        self._enqueue(invoke, read)

    def _enqueue(self, invoke: Op, read: StaleRead | None) -> None:
        if invoke.server is not None:
            heapq.heappush(self._queue, (invoke.time, invoke.index, invoke.server, read))
            self.next_time = self._queue[0][0]

    def observe(self, cluster: ClusterState, before: int) -> None:
        """Notes who led for the reads that were invoked before this time, in ns.

        `cluster` is the group that clients use, after all sorted ops before that time.
        """
        while self._queue and self._queue[0][0] < before:
            _, _, server, read = heapq.heappop(self._queue)
            leads = server in cluster.followers
            successor = _successor(cluster, server) if leads else None
            if read is not None:
                read.faults, read.successor = cluster.active_faults(), successor
            elif leads:
                paused = cluster.fault_state.offline & cluster.effects.down[server]
                self.refused += bool(successor or paused or not cluster.may_have_quorum(server))
        self.next_time = self._queue[0][0] if self._queue else FOREVER


def _successor(cluster: ClusterState, leader: str) -> str | None:
    """The newest leader, unless that is `leader`: by epoch, then by who has a quorum, then by who was elected last."""

    def recency(host: str) -> tuple[int, bool, int]:
        state = cluster.states[host]
        epoch = 0 if state is None else state.epoch or 0
        return epoch, cluster.may_have_quorum(host), cluster.intervals.by_host[host][-1].since

    latest = max(cluster.followers, key=recency)
    return None if latest == leader else latest
