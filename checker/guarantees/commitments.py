"""Decides which epochs and votes a server has to remember, for the guarantees `epochs`, `votes` and `stored`.

A *commitment* is an epoch, or a vote in an epoch, that a server reported or had on its disk. Each later commitment has
to *keep* it, by having a higher epoch, or the same epoch and the same vote. Only the reports of one server are
compared, in that server's own order. A member that is added with empty data counts as a new server.

A server may log a commitment before syncing it, so a correct server that dies may lose what it has only logged.
The rules:

1.  A commitment binds the process that made it. It also binds later processes if it was read from the disk, or if the
    system reports only what it has stored or sent (`RunOp.binding_reports`).
2.  It also binds later processes if another server *relied on* it before it was lost. That server voted for this one in
    the epoch, or followed it. Or it won the epoch, and lists this server's vote or had no quorum without it, because
    the others voted differently or were down, paused or isolated throughout the election.
3.  Any other loss makes the guarantee inconclusive if the server had time to sync. Otherwise it is ignored.

    n1 logs a vote for n2 in 5, dies, and then votes for n3 in 5     n2 won 5:    a double vote; n3 voted for itself
                                                                     nobody won:  n1 may never have sent the first
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import takewhile
from typing import NamedTuple

from onethrone.checker.facts.fact import IMPAIRING
from onethrone.checker.facts.leaderships import hosts_of, quorum_at
from onethrone.checker.facts.servers import REPORTS, is_same_process, new_servers
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.checker.interface import ViolationType
from onethrone.checker.model.results import Reason
from onethrone.checker.model.schema import Granted, RunOp
from onethrone.checker.violations.findings import Findings

UNWITNESSED = Reason(
    "unwitnessed",
    "the server may have logged this state before syncing it, and no other server is known to have relied on it",
)

SYNC_NS = 1_000_000_000
"""The time that a healthy server is allowed for a sync, unless its failure detection time is longer."""


class Commitment(Granted):
    """An epoch or a vote that a server reported in `op`. An epoch alone is represented as a vote for "nobody"."""

    op: Op

    def describe_vote(self, run: RunOp) -> str:
        """Returns "a vote for n3 in epoch 5", or "no vote in epoch 5"."""
        vote = "no vote" if self.to == "nobody" else f"a vote for {run.host(self.to)}"
        return f"{vote} in {run.words.epoch} {self.epoch}"


def commitment_in(op: Op, field: str) -> Commitment | None:
    """Returns the epoch or vote in a report's `field`, such as `granted` or `accepted_epoch`, or None if unset."""
    if (value := getattr(op.value, field, None)) is None:
        return None
    return Commitment(value.epoch, value.to, op) if field == "granted" else Commitment(value, "nobody", op)


@derived
def by_server(table: Table) -> list[list[Op]]:
    """Returns one list of reports per server, leaving out states that only repeat the previous epochs and vote.

    A member that is added again with empty data gets a new list.
    """
    servers: list[list[Op]] = []
    new_starts = {op.index for op in new_servers(table) if op.f == "started"}
    unowned = {op.index for op in new_servers(table) if op.f == "stored"}  # the disk may have been emptied already
    for reports in table.by_host(*REPORTS).values():
        servers.append([])
        previous = None
        for op in reports:
            state = op.value
            fields = op.f == "state" and (state.accepted_epoch, state.current_epoch, state.granted, state.epoch)
            if (not fields or fields != previous) and op.index not in unowned:
                if op.index in new_starts:
                    servers.append([])
                servers[-1].append(op)
                previous = fields
    return servers


# ---- losses ----------------------------------------------------------------------------------------------------------


class LostCommitment(NamedTuple):
    """An epoch or vote that a server `lost`, and the `later` one that shows the loss."""

    lost: Commitment
    later: Commitment
    witness: Op | None = None
    """The report of another server that relied on the lost commitment, if the proof needs one."""
    is_proven: bool = True

    def report(self, findings: Findings, kind: ViolationType, message: str, **numbers: int) -> None:
        """Adds this loss to `findings` as a violation of type `kind`, or as inconclusive if the loss is not proven."""
        op = self.later.op
        if self.witness is not None:
            message += f", although {self.witness.process} had relied on it (op {self.witness.index})"
        finding = findings.new(kind, message, [self.lost.op.index, op.index], [str(op.process)], op.time, **numbers)
        findings.append(finding, ("presence", "order"), None if self.is_proven else UNWITNESSED)


def find_loss(table: Table, held: list[Commitment], later: Commitment, are_binding: bool) -> LostCommitment | None:
    """Returns the newest of the `held` commitments that `later` wrongly fails to keep, or None if there is none.

    `held` is sorted oldest first. `are_binding` says that the system reports only what it has stored or sent. If no
    loss is proven, this returns an unproven loss, provided that the server had time to sync the commitment.
    """
    if not held or later.keeps(held[-1]):
        return None
    lost = list(takewhile(lambda earlier: not later.keeps(earlier), reversed(held)))
    for earlier in lost:
        if are_binding or earlier.op.f == "stored" or is_same_process(table, earlier.op, later.op):
            return LostCommitment(earlier, later)
        for witness in _witnesses(table, earlier):
            if witness.latest < later.op.earliest or later.contradicts(earlier):  # else it may have committed anew
                return LostCommitment(earlier, later, witness)
    return next(
        (LostCommitment(earlier, later, is_proven=False) for earlier in lost if _had_time(table, earlier.op)), None
    )


def hold(held: list[Commitment], later: Commitment) -> None:
    """Appends `later` to `held`, dropping the commitments that it does not keep, so each loss is reported once."""
    while held and not later.keeps(held[-1]):
        held.pop()
    held.append(later)


def raise_to(held: list[Commitment], floor: Commitment | None) -> None:
    """Appends `floor` to the `held` commitments, unless it is None or lower than the last of them."""
    if floor is not None and (not held or floor.keeps(held[-1])):
        held.append(floor)


def _had_time(table: Table, op: Op) -> bool:
    """Returns True if a server stayed healthy for long enough after this report to sync it to disk."""
    until = op.latest + max(SYNC_NS, table.run.detection_ns)
    return not table.when(*IMPAIRING, of=str(op.process)).may.overlapping(op.latest, until)


# ---- witnesses -------------------------------------------------------------------------------------------------------


@derived
def _states_by_epoch(table: Table) -> dict[int, list[Op]]:
    """Maps each epoch to the state reports that mention it, as the server's epoch, accepted epoch or vote."""
    states = defaultdict(list)
    for op in table.ops("state"):
        state = op.value
        for epoch in {state.epoch, state.accepted_epoch, state.granted and state.granted.epoch} - {None}:
            states[epoch].append(op)
    return states


def _witnesses(table: Table, commitment: Commitment) -> Iterator[Op]:
    """Yields the reports of other servers that relied on a commitment, which proves that it was sent.

    Such a server voted for the commitment's owner, followed it, or won the epoch with the help of its vote.
    """
    run, host, epoch = table.run, str(commitment.op.process), commitment.epoch
    states, sid = _states_by_epoch(table).get(epoch, []), run.sid(host)
    votes = [vote for op in states if (vote := commitment_in(op, "granted")) and vote.epoch == epoch]
    roles = [op for op in states if op.value.epoch == epoch and not op.value.epoch_inferred]
    wins = {str(op.process): op for op in reversed(roles) if op.value.established}
    if commitment.to in ("nobody", sid):
        yield from (vote.op for vote in votes if vote.to == sid and vote.op.process != host)
        yield from (op for op in roles if host in wins and op.value.role == "FOLLOWING" and op.value.leader == sid)
    choices = {(str(vote.op.process), run.host(vote.to)) for vote in votes if vote.to != "nobody"}
    choices |= {(candidate, candidate) for candidate in [*wins, *(choice for _, choice in choices)]}
    for leader, won in wins.items():
        if leader != host and commitment.to in ("nobody", run.sid(leader)):
            against = {voter for voter, _ in choices} | _out_of_reach(table, leader, states[0].earliest, won.latest)
            others = {voter for voter in run.ensemble if voter not in against or (voter, leader) in choices} - {host}
            listed = hosts_of(table, (won.value.evidence and won.value.evidence.epoch_acks) or ())
            if host in listed or not quorum_at(table, won.time).may_be_quorum(others):
                yield won


def _out_of_reach(table: Table, leader: str, since: int, until: int) -> set[str]:
    """Returns the servers from which `leader` certainly received nothing between `since` and `until`."""
    rows = table.rows("down", "paused", "stopped", "drops")
    facts = [fact for fact, extent in rows if not extent.sure.gaps(since, until + 1)]
    return {fact.peer or fact.host for fact in facts if fact.kind != "drops" or fact.host == leader}
