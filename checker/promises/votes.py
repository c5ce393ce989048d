"""Promise `votes`: within an epoch a server's vote, once given, neither changes nor vanishes.

The rule.  The vote that counts is the one that grants an epoch to a leader: in Raft the vote of a term, in ZAB the
acknowledgement of a leader's epoch.  (The votes of ZooKeeper's fast leader election change lawfully, and grant
nothing.)  A server that grants one epoch to two makes two leaders possible, long before there are two.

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
from onethrone.checker.results import OF_MEMORY, Result, Violations, unreported
from onethrone.checker.schema import Granted, OnDisk, RunOp, Started, State


def keeps(before: Granted, after: Granted) -> bool:
    """Whether a server that gave the vote `before` may know `after` for its last one."""
    return after.epoch > before.epoch or (after.epoch == before.epoch and before.to in ("nobody", after.to))


def _granted_twice(one: Granted, other: Granted) -> bool:
    return one.epoch == other.epoch and one.to != other.to and "nobody" not in (one.to, other.to)


def _is_later(report: Op, other: Op) -> bool:
    vote, before = report.value.granted, other.value.granted
    return bool(vote != before and keeps(before, vote))


def in_words(vote: Granted, run: RunOp) -> str:
    return f"epoch {vote.epoch} to {vote.to if isinstance(vote.to, str) else run.host(vote.to)}"


class Votes:
    name = "votes"
    takes: tuple[type, ...] = (State, OnDisk, Started)
    states = OF_MEMORY

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(self.name)
        self.said: dict[Process, Op] = {}
        """By server, the last `state` with a vote."""
        self.on_disk: dict[Process, Op] = {}
        """By server, the last `stored` with a vote."""
        self.given = 0

    def feed(self, op: Op) -> None:
        value, host = op.value, op.process
        if type(value) is Started:
            said, on_disk = self.said.get(host), self.on_disk.get(host)
            later = on_disk if said is None or (on_disk is not None and _is_later(on_disk, said)) else said
            if later is not None:
                self.said[host] = self.on_disk[host] = later
            return
        vote = value.granted
        if vote is None:
            return
        same, other = (self.on_disk, self.said) if type(value) is OnDisk else (self.said, self.on_disk)
        last, beside = same.get(host), other.get(host)
        same[host] = op
        if last is None or vote != last.value.granted:
            self.given += vote.to != "nobody"
        if last is not None and not keeps(last.value.granted, vote):
            self._lost(last, op)
            other.pop(host, None)
        elif beside is not None and _granted_twice(beside.value.granted, vote):
            self._lost(other.pop(host), op)

    def _lost(self, first: Op, op: Op) -> None:
        run, host, at = self.cluster.run, str(op.process), first.index
        before, vote = first.value.granted, op.value.granted
        where = ["on its disk, " if type(report.value) is OnDisk else "" for report in (first, op)]
        message = (
            f"{host} granted {in_words(before, run)} ({where[0]}op {at}), "
            f"and then {in_words(vote, run)} ({where[1]}op {op.index})"
        )
        code = "double-vote" if _granted_twice(before, vote) else "vote-forgotten"
        self.violations.add(
            code, message, [at, op.index], [host], self.cluster.faults_now(), op.time, epoch=before.epoch
        )

    def finish(self) -> Result:
        if not (self.said or self.on_disk):
            return unreported(self.name, "no server reported to whom it granted an epoch")
        return self.violations.result({"votes": self.given})
