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

What a server says and what its disk holds are compared each with itself: a vote may be on the disk before the server
says so, and after a later one was said to be there.  A report without `granted` says nothing.  After a violation the
later vote counts, so that one loss is one violation.

Only reports of one server are compared, in that server's own order, so no clock error matters.  Memory: two votes a
server.
"""

from __future__ import annotations

from checker.availability import Availability
from checker.history import Op, Process
from checker.promises.base import OF_MEMORY, Result, Violations, unreported
from checker.vocabulary import Granted, OnDisk, RunOp, State


def keeps(before: Granted, after: Granted) -> bool:
    """Whether a server that gave the vote `before` may know `after` for its last one."""
    return after.epoch > before.epoch or (after.epoch == before.epoch and before.to in ("nobody", after.to))


def in_words(vote: Granted, run: RunOp) -> str:
    return f"epoch {vote.epoch} to {vote.to if isinstance(vote.to, str) else run.host(vote.to)}"


class Votes:
    name = "votes"
    takes: tuple[type, ...] = (State, OnDisk)
    states = OF_MEMORY

    def __init__(self, world: Availability) -> None:
        self.world = world
        self.violations = Violations(self.name)
        self.said: dict[Process, Op] = {}
        """By server, the last `state` with a vote."""
        self.on_disk: dict[Process, Op] = {}
        """By server, the last `stored` with a vote."""
        self.given = 0

    def feed(self, op: Op) -> None:
        value = op.value
        vote = value.granted
        if vote is None:
            return
        host, reports = op.process, self.on_disk if type(value) is OnDisk else self.said
        last = reports.get(host)
        reports[host] = op
        before = vote if last is None else last.value.granted
        if last is None or vote != before:
            self.given += vote.to != "nobody"
            if last is not None and not keeps(before, vote):
                self._lost(op, before, last.index, vote)

    def _lost(self, op: Op, before: Granted, at: int, vote: Granted) -> None:
        run, host = self.world.run, str(op.process)
        whose = f"{host}'s disk says that it" if type(op.value) is OnDisk else host
        message = f"{whose} granted {in_words(before, run)} (op {at}), and then {in_words(vote, run)} (op {op.index})"
        code = "double-vote" if vote.epoch == before.epoch and vote.to != "nobody" else "vote-forgotten"
        self.violations.add(code, message, [at, op.index], [host], self.world.faults_now(), op.time, epoch=before.epoch)

    def finish(self) -> Result:
        if not (self.said or self.on_disk):
            return unreported(self.name, "no server reported to whom it granted an epoch")
        return self.violations.result({"votes": self.given})
