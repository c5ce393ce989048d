"""Promise `stored`: a server that died left on its disk what it had reported.

The rule.  A server puts an epoch, and its vote in it, on the disk before it says so to anybody.  So between its death
and its next start the disk holds

*   an accepted and a current epoch that are no lower than those that it reported last;
*   the vote that it reported last, or one of a later epoch (`checker.promises.votes.keeps`).

More may be there than was reported: the server died between writing and saying.  A loss shows here at the first kill;
as a fallen epoch it shows when the server has started again, and as two leaders in one night of many.

A host's injector reads the disk after it has seen the process end and before it starts another one.  That this is so is
taken from the host's own order: the last report of the server's life before `stored` is `stopped`.  What was read while
a server ran is not compared, since the times of what the server says may be wrong.

Only reports of one host are compared, in its own order, so no clock error matters.  Memory: three reports a server.
"""

from __future__ import annotations

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.votes import in_words, keeps
from onethrone.checker.results import OF_MEMORY, Result, Violations, unreported
from onethrone.checker.schema import OnDisk, Started, State, Stopped


class _LastSaid:
    """The last ops in which a server reported each thing, and whether it has stopped since."""

    def __init__(self) -> None:
        self.accepted: Op | None = None
        self.current: Op | None = None
        self.granted: Op | None = None
        self.stopped = False


class StoredAsReported:
    name = "stored"
    takes: tuple[type, ...] = (State, Started, Stopped, OnDisk)
    states = OF_MEMORY

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(self.name)
        self.said: dict[Process, _LastSaid] = {}
        self.compared = 0

    def feed(self, op: Op) -> None:
        value = op.value
        said = self.said.get(op.process)
        if said is None:
            said = self.said[op.process] = _LastSaid()
        kind = type(value)
        if kind is OnDisk:
            if said.stopped:
                self._compare(op, value, said)
            return
        said.stopped = kind is Stopped
        if said.stopped:
            return
        if value.accepted_epoch is not None:
            said.accepted = op
        if value.current_epoch is not None:
            said.current = op
        if kind is State and value.granted is not None:
            said.granted = op

    def _compare(self, op: Op, disk: OnDisk, said: _LastSaid) -> None:
        comparable = False
        if said.accepted is not None and disk.accepted_epoch is not None:
            comparable = True
            if disk.accepted_epoch < (epoch := said.accepted.value.accepted_epoch):
                self._lost(
                    "epoch-not-stored",
                    epoch,
                    op,
                    f"accepted epoch {epoch}",
                    said.accepted.index,
                    str(disk.accepted_epoch),
                )
        if said.current is not None and disk.current_epoch is not None:
            comparable = True
            if disk.current_epoch < (epoch := said.current.value.current_epoch):
                self._lost(
                    "epoch-not-stored", epoch, op, f"current epoch {epoch}", said.current.index, str(disk.current_epoch)
                )
        if said.granted is not None and disk.granted is not None:
            comparable = True
            vote, at = said.granted.value.granted, said.granted.index
            if not keeps(vote, disk.granted):
                run = self.cluster.run
                self._lost(
                    "vote-not-stored",
                    vote.epoch,
                    op,
                    f"that it granted {in_words(vote, run)}",
                    at,
                    in_words(disk.granted, run),
                )
        self.compared += comparable

    def _lost(self, code: str, epoch: int, op: Op, reported: str, at: int, found: str) -> None:
        host = str(op.process)
        message = f"{host} reported {reported} (op {at}), and died with {found} on its disk (op {op.index})"
        self.violations.add(code, message, [at, op.index], [host], self.cluster.faults_now(), op.time, epoch=epoch)

    def finish(self) -> Result:
        result = self.violations.result({"disks_compared": self.compared})
        return result if self.compared else unreported(self.name, "no disk was read of a server that had died")
