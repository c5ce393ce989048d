"""Promise `votes`: within an epoch a server's vote, once given, neither changes nor vanishes.

The rule (docs/judging.md, "votes"; section 5.2 of the Raft paper).  The vote that counts is the one that grants an
epoch to a leader: in Raft the vote of a term, in ZAB the acknowledgement of a leader's epoch.  (The votes of
ZooKeeper's fast leader election may change, and grant nothing.)  A server that grants one epoch to two makes two
leaders possible, long before there are two.

`granted` is the last vote that a server knows of.  From one report of it to the next, over all restarts,

    (4, n2) -> (5, n3)        a vote in a later epoch
    (5, nobody) -> (5, n3)    the vote of this epoch
    (5, n3) -> (5, n2)        broken: it changed
    (5, n3) -> (5, nobody)    broken: it vanished
    (5, n3) -> (4, n2)        broken: it vanished, with its epoch

A server's disk and its reports are one record.  While it runs, their order is uncertain: a vote may be on the disk
before the server reports it, and a disk may be read late.  So each is compared with the last of its own kind, and with
the last of the other kind only for an epoch that was granted twice.  At a start, the later of the two stands for both.

A report without `granted` says nothing.  After a violation only the new vote counts, so that one loss is one violation.

Only reports of one server are compared, in that server's own order, so no clock error matters.  Memory: two votes a
server.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.interface import DURABLE_CHANGES, Promise, Violations, ViolationType
from onethrone.checker.results import Result, not_reported
from onethrone.checker.schema import Granted, RunOp, Started, State, Stored


def may_succeed(before: Granted, after: Granted) -> bool:
    """Whether `after` may follow `before` as a server's last vote."""
    return after.epoch > before.epoch or (after.epoch == before.epoch and before.to in ("nobody", after.to))


def granted_twice(one: Granted, other: Granted) -> bool:
    return one.epoch == other.epoch and one.to != other.to and "nobody" not in (one.to, other.to)


def _is_later(report: Op, other: Op) -> bool:
    vote, before = report.value.granted, other.value.granted
    return bool(vote != before and may_succeed(before, vote))


def describe_vote(vote: Granted, run: RunOp) -> str:
    """Describes a vote for a message: "a vote for n3 in epoch 5", or "no vote in epoch 5"."""
    if isinstance(vote.to, str):
        return f"no vote in {run.words.epoch} {vote.epoch}"
    return f"a vote for {run.host(vote.to)} in {run.words.epoch} {vote.epoch}"


class Votes:
    """Checks `votes` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = (State, Stored, Started)
    state_filter = DURABLE_CHANGES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name, cluster.data_faults)
        self.reported: dict[Process, Op] = {}
        """By server, the last `state` with a vote."""
        self.on_disk: dict[Process, Op] = {}
        """By server, the last `stored` with a vote."""
        self.votes_cast = 0
        self._has_votes = False

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        value, host = op.value, op.process
        if type(value) is Started:
            if op.index in self.cluster.members.new_servers:
                self.reported.pop(host, None)
                self.on_disk.pop(host, None)
            reported, on_disk = self.reported.get(host), self.on_disk.get(host)
            later = on_disk if reported is None or (on_disk is not None and _is_later(on_disk, reported)) else reported
            if later is not None:
                self.reported[host] = self.on_disk[host] = later
            return
        vote = value.granted
        if vote is None:
            return
        same, other = (self.on_disk, self.reported) if type(value) is Stored else (self.reported, self.on_disk)
        last, last_of_other = same.get(host), other.get(host)
        same[host], self._has_votes = op, True
        if last is None or vote != last.value.granted:
            self.votes_cast += vote.to != "nobody"
        if last is not None and not may_succeed(last.value.granted, vote):
            self._add_violation(last, op)
            other.pop(host, None)
        elif last_of_other is not None and granted_twice(last_of_other.value.granted, vote):
            self._add_violation(other.pop(host), op)

    def _add_violation(self, first: Op, op: Op) -> None:
        run, host, at = self.cluster.run, str(op.process), first.index
        before, vote = first.value.granted, op.value.granted
        where = ["on its disk, " if type(report.value) is Stored else "" for report in (first, op)]
        message = (
            f"{host} recorded {describe_vote(before, run)} ({where[0]}op {at}), "
            f"and then {describe_vote(vote, run)} ({where[1]}op {op.index})"
        )
        kind = DOUBLE_VOTE if granted_twice(before, vote) else VOTE_FORGOTTEN
        self.violations.add_report(kind, message, op, [at], self.cluster, epoch=before.epoch)

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        if not self._has_votes:
            return not_reported(PROMISE.name, "no server reported a vote")
        return self.violations.result({"votes": self.votes_cast})


# ---- the declaration -------------------------------------------------------------------------------------------------

DOUBLE_VOTE = ViolationType(
    code="double-vote",
    severity="high",
    title="a server voted for two leaders in one epoch",
    damage=lambda of: f"{of.servers}{of.each} voted twice{of.in_one_epoch}",
    rank=50,
    data_fault_rule="forgotten state",
)

VOTE_FORGOTTEN = ViolationType(
    code="vote-forgotten",
    severity="high",
    title="a server forgot its vote",
    damage=lambda of: f"{of.servers} forgot a vote",
    rank=90,
    data_fault_rule="forgotten state",
)


PROMISE = Promise(
    name="votes",
    statement="A server votes for one {leader} in each {epoch}, and never forgets that vote.",
    category="safety",
    check=Votes,
    violation_types=(DOUBLE_VOTE, VOTE_FORGOTTEN),
    needs=("votes",),
    rests_on="order",
    stat_labels={"votes": "votes checked"},
)
