"""`partial-connectivity`: reported, not judged.

Nothing is promised to an ensemble in which a majority is connected only in part: a ring, a bridge, a one-way cut.
ZooKeeper's protocol may elect there or may go round for ever.  How the ensemble fares is worth knowing, so it is
measured.

A *partial window* is the time in which no majority has to have a leader (`ClusterState.majority` is None), and yet some
fit voters that reach each other, directly or through each other, over links that surely work both ways and are not
degraded, hold a quorum.  It is *empty* while no established leader has a quorum of voters that follow it in broadcast.

A fault that is just beginning or ending, or whose outcome is unknown, ends the window, and so does a server that has
not reported its state since it started: nobody knows who hears whom then.

Memory: one window.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op
from onethrone.checker.results import OF_THE_WORLD, Result, seconds
from onethrone.checker.schema import EVERY


class PartialConnectivity:
    name = "partial-connectivity"
    takes: tuple[type, ...] = EVERY
    states = OF_THE_WORLD

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.since: int | None = None
        self.empty_since: int | None = None
        self._has_leader = False
        self._leaders_revision = -1
        self.windows = 0
        self.total_ns = 0
        self.empty_ns = 0
        self.longest_empty_ns = 0

    def feed(self, op: Op) -> None:
        if not self.cluster.situation.partly_connected:
            if self.since is not None:
                self._close(op.time)
            return
        if self.since is None:
            self.since = op.time
            self.windows += 1
        if self._leaders_revision != self.cluster.leaders_revision:
            self._leaders_revision = self.cluster.leaders_revision
            self._has_leader = self._look_for_leader()
        if self._has_leader:
            self._fill(op.time)
        elif self.empty_since is None:
            self.empty_since = op.time

    def _look_for_leader(self) -> bool:
        cluster = self.cluster
        return any(
            cluster.quorums.is_quorum(
                cluster.sids([voter for voter in cluster.voters if cluster.follows(voter, leader)])
            )
            for leader in cluster.leading
        )

    def _fill(self, now: int) -> None:
        if self.empty_since is not None:
            empty = max(0, now - self.empty_since)
            self.empty_ns += empty
            self.longest_empty_ns = max(self.longest_empty_ns, empty)
            self.empty_since = None

    def _close(self, now: int) -> None:
        if self.since is not None:
            self.total_ns += max(0, now - self.since)
            self.since = None
        self._fill(now)

    def finish(self) -> Result:
        self._close(self.cluster.now)
        stats = {
            "windows": self.windows,
            "total_s": seconds(self.total_ns),
            "without_leader_s": seconds(self.empty_ns),
            "longest_without_leader_s": seconds(self.longest_empty_ns),
        }
        return Result(self.name, True, stats=stats, judged=False)
