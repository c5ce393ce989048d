"""Promise `epochs`: per server, accepted and current epoch never decrease, and current never exceeds accepted.

The rule (docs/judging.md, "epochs"; acceptedEpoch and currentEpoch in ZAB, currentTerm in Raft).  With its accepted
epoch a server promises to follow no leader of an older one; with its current epoch it votes.  Both are on disk before
the server reports them (QuorumPeer's files acceptedEpoch and currentEpoch).  So in the order of one server's own
reports (`state` and `started`), over all its restarts:

*   accepted epoch: never less than it was, nor less than a current epoch that was reported since;
*   current epoch: never less than it was;
*   current epoch <= accepted epoch, in each report that has both.

A server's disk and its reports are one record: at a start, an epoch of the last `stored` counts as reported if it is
the greater one.

A server that joins with empty data is a new one, whatever ran on its host before.

After a decrease the lower epoch counts, so that one loss is one violation.  A report without an epoch says
nothing about it.  Only reports of one server are compared, in that server's own order, so no clock error matters.
Memory: four numbers a server.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.interface import ALL_STATES, Promise, Violations, ViolationType
from onethrone.checker.results import Reason, Result
from onethrone.checker.schema import Started, State, Stored

NONE_YET = -(1 << 62)


class _LastEpochs:
    """The epochs that a server last reported, and in which ops."""

    def __init__(self) -> None:
        self.accepted = self.current = NONE_YET
        self.accepted_op = self.current_op = 0


class Epochs:
    """Checks `epochs` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = (State, Started, Stored)
    state_filter = ALL_STATES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name, cluster.data_faults)
        self.last: dict[Process, _LastEpochs] = {}
        self.on_disk: dict[Process, Op] = {}
        """By server, the last `stored` since its last start."""
        self.reports = 0

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        value = op.value
        if type(value) is not State:
            if type(value) is Stored:
                self.on_disk[op.process] = op
                return
            if op.index in self.cluster.members.new_servers:
                self.last.pop(op.process, None)
                self.on_disk.pop(op.process, None)
            elif op.process in self.on_disk:
                self._load_from_disk(self.on_disk.pop(op.process))
        accepted: int | None = value.accepted_epoch
        current: int | None = value.current_epoch
        if accepted is not None or current is not None:
            self._compare(op, accepted, current)

    def _compare(self, op: Op, accepted: int | None, current: int | None) -> None:
        self.reports += 1
        host, index = op.process, op.index
        last = self.last.get(host)
        if last is None:
            last = self.last[host] = _LastEpochs()
        if accepted is not None:
            if accepted < last.accepted:
                self._add_decrease(op, host, "accepted", last.accepted, last.accepted_op, accepted)
            last.accepted, last.accepted_op = accepted, index
        if current is not None:
            if current < last.current:
                self._add_decrease(op, host, "current", last.current, last.current_op, current)
            last.current, last.current_op = current, index
            if accepted is None and current > last.accepted:
                last.accepted, last.accepted_op = current, index  # it is at least that, though it was not reported
            if accepted is not None and current > accepted:
                message = f"{host} has current epoch {current}, above its accepted epoch {accepted} (op {op.index})"
                self.violations.add_report(
                    EPOCH_NOT_ACCEPTED, message, op, [], self.cluster, current_epoch=current, accepted_epoch=accepted
                )

    def _load_from_disk(self, stored: Op) -> None:
        last = self.last.setdefault(stored.process, _LastEpochs())
        accepted, current = stored.value.accepted_epoch, stored.value.current_epoch
        if accepted is not None and accepted > last.accepted:
            last.accepted, last.accepted_op = accepted, stored.index
        if current is not None and current > last.current:
            last.current, last.current_op = current, stored.index

    def _add_decrease(self, op: Op, host: Process, kind: str, highest: int, at: int, epoch: int) -> None:
        noun = self.cluster.run.words.durable_epoch(kind)
        message = f"{host}'s {noun} fell from {highest} (op {at}) to {epoch} (op {op.index})"
        self.violations.add_report(
            EPOCH_DECREASED, message, op, [at], self.cluster, previous_epoch=highest, epoch=epoch
        )

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        reasons = [] if self.reports else [Reason("not-reported", "no server reported its epochs")]
        return self.violations.result({"reports": self.reports}, reasons)


# ---- the declaration -------------------------------------------------------------------------------------------------

EPOCH_DECREASED = ViolationType(
    code="epoch-decreased",
    severity="high",
    title="a server's epoch decreased",
    damage=lambda of: f"{of.servers} went back to an earlier {of.words.epoch}",
    rank=80,
    data_fault_rule="forgotten state",
)

EPOCH_NOT_ACCEPTED = ViolationType(
    code="epoch-not-accepted",
    severity="high",
    title="a server's current epoch exceeded its accepted epoch",
    damage=lambda of: f"{of.servers} entered a new {of.words.epoch} without accepting it",
    rank=120,
    data_fault_rule="forgotten state",
)


PROMISE = Promise(
    name="epochs",
    statement="A server's {epoch} never decreases, and it enters no {epoch} that it has not accepted.",
    category="safety",
    check=Epochs,
    violation_types=(EPOCH_DECREASED, EPOCH_NOT_ACCEPTED),
    needs=("internals",),
    rests_on="order",
    stat_labels={"reports": "state reports checked"},
)
