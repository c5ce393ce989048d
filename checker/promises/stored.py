"""Promise `stored`: a server that died left on its disk what it had reported.

The rule (docs/judging.md, "stored"; the persistent state in figure 2 of the Raft paper).  A server writes an epoch, and
its vote in that epoch, to disk before it announces them.  So between its death and its next start the disk holds

*   an accepted and a current epoch that are no lower than those that it reported last;
*   the vote that it reported last, or one of a later epoch (`checker.promises.votes.may_succeed`).

The disk may hold more than was reported, if the server died between writing and reporting.  This promise catches a
missing fsync at the first kill.  `epochs` would catch it only after a restart, and `unique-leader` only in rare runs.

A host's injector reads the disk after the process has exited, and before it starts another.  So a `stored` is compared
only if the host's previous report is `stopped`.  A disk that was read while the server ran is not compared, since the
times of the server's reports may be wrong.

Only reports of one host are compared, in its own order, so no clock error matters.  Memory: three reports a server.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.interface import DURABLE_CHANGES, Promise, Violations, ViolationType
from onethrone.checker.promises.votes import describe_vote, may_succeed
from onethrone.checker.results import Result, not_reported
from onethrone.checker.schema import Started, State, Stopped, Stored


class _LastReports:
    """The last ops in which a server reported each thing, and whether it has stopped since."""

    def __init__(self) -> None:
        self.accepted: Op | None = None
        self.current: Op | None = None
        self.granted: Op | None = None
        self.stopped = False


class StoredState:
    """Checks `stored` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = (State, Started, Stopped, Stored)
    state_filter = DURABLE_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name, cluster.data_faults)
        self.last_reports: dict[Process, _LastReports] = {}
        self.compared = 0

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        value = op.value
        last = self.last_reports.get(op.process)
        if last is None or op.index in self.cluster.members.new_servers:
            last = self.last_reports[op.process] = _LastReports()
        kind = type(value)
        if kind is Stored:
            if last.stopped:
                self._compare(op, value, last)
            return
        last.stopped = kind is Stopped
        if last.stopped:
            return
        if value.accepted_epoch is not None:
            last.accepted = op
        if value.current_epoch is not None:
            last.current = op
        if kind is State and value.granted is not None:
            last.granted = op

    def _compare(self, op: Op, disk: Stored, last: _LastReports) -> None:
        comparable, run = False, self.cluster.run
        epochs = (("accepted", last.accepted, disk.accepted_epoch), ("current", last.current, disk.current_epoch))
        for kind, report, on_disk in epochs:
            if report is not None and on_disk is not None:
                comparable = True
                epoch = report.value.accepted_epoch if kind == "accepted" else report.value.current_epoch
                if on_disk < epoch:
                    reported = f"{run.words.durable_epoch(kind)} {epoch}"
                    self._add_violation(EPOCH_NOT_STORED, epoch, op, reported, report.index, str(on_disk))
        if last.granted is not None and disk.granted is not None:
            comparable = True
            vote, at = last.granted.value.granted, last.granted.index
            if not may_succeed(vote, disk.granted):
                reported = describe_vote(vote, run)
                self._add_violation(VOTE_NOT_STORED, vote.epoch, op, reported, at, describe_vote(disk.granted, run))
        self.compared += comparable

    def _add_violation(self, kind: ViolationType, epoch: int, op: Op, reported: str, at: int, on_disk: str) -> None:
        message = f"{op.process} reported {reported} (op {at}), and died with {on_disk} on its disk (op {op.index})"
        self.violations.add_report(kind, message, op, [at], self.cluster, epoch=epoch)

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        result = self.violations.result({"disks_compared": self.compared})
        return result if self.compared else not_reported(PROMISE.name, "no server's disk was read after it died")


# ---- the declaration -------------------------------------------------------------------------------------------------

EPOCH_NOT_STORED = ViolationType(
    code="epoch-not-stored",
    severity="high",
    title="a server reported an epoch that was not on its disk",
    damage=lambda of: f"{of.servers} went down without the latest {of.words.epoch} on disk",
    rank=100,
    data_fault_rule="forgotten state",
)

VOTE_NOT_STORED = ViolationType(
    code="vote-not-stored",
    severity="high",
    title="a server reported a vote that was not on its disk",
    damage=lambda of: f"{of.servers} went down without the latest vote on disk",
    rank=110,
    data_fault_rule="forgotten state",
)


PROMISE = Promise(
    name="stored",
    statement="When a server dies, its disk holds every {epoch} and the last vote that it reported.",
    category="safety",
    check=StoredState,
    violation_types=(EPOCH_NOT_STORED, VOTE_NOT_STORED),
    needs=("disk",),
    rests_on="order",
)
