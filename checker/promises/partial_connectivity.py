"""`partial-connectivity`: measured, not judged (docs/judging.md, "partial-connectivity").

Nothing is promised to an ensemble in which a majority is connected only in part: a ring, a bridge, a one-way cut.
ZooKeeper's protocol may elect there or may retry forever.  How the ensemble fares is worth knowing, so it is
measured.

A *partial window* is the time in which no majority has to have a leader (`ClusterState.majority` is None), and yet some
healthy voters that reach each other, directly or through each other, over links that surely work both ways and are not
degraded, hold a quorum.  It is *leaderless* while no established leader has a quorum of followers in broadcast.

A fault that is just beginning or ending, or whose outcome is unknown, ends the window, and so does a server that has
not reported its state since it started: connectivity is unknown then.

Memory: one window.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op
from onethrone.checker.promises.interface import CLUSTER_CHANGES, Promise, Violations
from onethrone.checker.results import Result, seconds
from onethrone.checker.schema import SORTED_TYPES


class PartialConnectivity:
    """Measures `partial-connectivity` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = SORTED_TYPES
    state_filter = CLUSTER_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name)
        self.since: int | None = None
        self.leaderless_since: int | None = None
        self._has_leader = False
        self._leaders_revision = -1
        self.windows = 0
        self.total_ns = 0
        self.leaderless_ns = 0
        self.longest_leaderless_ns = 0

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        if not self.cluster.health.partly_connected:
            if self.since is not None:
                self._close(op.time)
            return
        if self.since is None:
            self.since = op.time
            self.windows += 1
        if self._leaders_revision != self.cluster.leaders_revision:
            self._leaders_revision = self.cluster.leaders_revision
            self._has_leader = self._leader_has_quorum()
        if self._has_leader:
            self._end_leaderless(op.time)
        elif self.leaderless_since is None:
            self.leaderless_since = op.time

    def _leader_has_quorum(self) -> bool:
        cluster = self.cluster
        return any(
            cluster.quorums.is_quorum(
                cluster.sids([voter for voter in cluster.voters if cluster.follows(voter, leader)])
            )
            for leader in cluster.leading
        )

    def _end_leaderless(self, now: int) -> None:
        if self.leaderless_since is not None:
            length_ns = max(0, now - self.leaderless_since)
            self.leaderless_ns += length_ns
            self.longest_leaderless_ns = max(self.longest_leaderless_ns, length_ns)
            self.leaderless_since = None

    def _close(self, now: int) -> None:
        if self.since is not None:
            self.total_ns += max(0, now - self.since)
            self.since = None
        self._end_leaderless(now)

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        self._close(self.cluster.now)
        stats = {
            "windows": self.windows,
            "total_s": seconds(self.total_ns),
            "without_leader_s": seconds(self.leaderless_ns),
            "longest_without_leader_s": seconds(self.longest_leaderless_ns),
        }
        return Result(PROMISE.name, True, stats=stats, judged=False)


# ---- the declaration -------------------------------------------------------------------------------------------------


PROMISE = Promise(
    name="partial-connectivity",
    statement="Only measured: how long a majority with some of its links cut went without a {leader}.",
    category="measured",
    check=PartialConnectivity,
    violation_types=(),
    stat_labels={
        "windows": "periods with a partly connected majority",
        "total_s": "their total length",
        "without_leader_s": "of that, without a leader",
        "longest_without_leader_s": "longest time without a leader",
    },
)
