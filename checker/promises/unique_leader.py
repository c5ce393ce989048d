"""Promise `unique-leader`: per epoch at most one established leader, over the whole run.

The rule (docs/history.md, "unique-leader"; Leadership2 in ZooKeeper's TLA+ specification, Election Safety in Raft).  An
epoch belongs to the first server that is established in it.  Another server that is established in it breaks the
promise, at whatever time: two leaders of one epoch need not meet to give two transactions the same zxid.  The same
server breaks it too, if it is established in the epoch a second time after it had stopped leading: it would number its
transactions from the start again.

A server that merely won a vote is elected, not established; two servers elected in one round break nothing.  A leader
that does not say whether it is established is assumed to be unchanged.

The order of two hosts' reports does not matter, so no clock error does.  Memory: one entry an epoch.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.interface import LEADER_STATES
from onethrone.checker.results import Result, Violations
from onethrone.checker.schema import Started, State, Stopped


class UniqueLeader:
    """Checks `unique-leader` for the group whose state is `cluster`."""

    name = "unique-leader"
    op_types: tuple[type, ...] = (State, Started, Stopped)
    state_filter = LEADER_STATES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(self.name)
        self.owners: dict[int, tuple[Process, int]] = {}
        """epoch -> the host that it belongs to, and the op that established it."""
        self.leads: dict[Process, int] = {}
        """host -> the epoch in which it is established at present."""
        self.established = 0

    def feed(self, op: Op) -> None:
        """Processes the next op; see `SortedOpsPromise.feed`."""
        value, host = op.value, op.process
        if type(value) is not State or not value.established or value.epoch is None:
            self.established += type(value) is State and value.established is True  # in a system without epochs
            if host in self.leads and not (
                type(value) is State and value.may_be_established and value.epoch in (None, self.leads[host])
            ):
                del self.leads[host]
        elif self.leads.get(host) != value.epoch:
            self.leads[host] = value.epoch
            self._establish(op, host, value.epoch)

    def _establish(self, op: Op, host: Process, epoch: int) -> None:
        self.established += 1
        first = self.owners.setdefault(epoch, (host, op.index))
        if first[1] == op.index:
            return
        words = self.cluster.run.words
        if first[0] != host:
            leaders = f"{first[0]} (op {first[1]}) and {host} (op {op.index})"
            message = f"{words.epoch} {epoch} has two established {words.leaders}: {leaders}"
        else:
            message = (
                f"{host} was established in {words.epoch} {epoch} twice: at op {first[1]}, and again at op {op.index}"
            )
        code, servers = "two-leaders" if first[0] != host else "epoch-reused", [str(first[0]), str(host)]
        self.violations.add(
            code, message, [first[1], op.index], servers, self.cluster.active_faults(), op.time, epoch=epoch
        )

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        return self.violations.result({"epochs": len(self.owners), "established": self.established})
