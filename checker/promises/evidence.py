"""Promise `evidence`: every established leader shows a quorum of distinct voters, and a quorum of epoch acks.

The rule (docs/judging.md, "evidence") is ZAB's: a leader needs a quorum in election, in discovery and in
synchronization.  While a server leads, its reports carry `evidence`:

================  ======================================================  ============================================
`votes`           sids (a list, or an object by sid) that voted for it    due from an established leader
`epoch_acks`      sid -> [current epoch, last zxid] of who acknowledged   due from an established leader
`newleader_acks`  sids that acknowledged NEWLEADER                        due from one that is established in broadcast
================  ======================================================  ============================================

`checker.quorums` decides what a quorum is, not the server: only voters count, and each once.  While members
change, a quorum of any configuration that is possible at the report will do.

*   A leadership (`checker.promises.leadership`) may show its evidence in any of its reports, and in pieces: the sids of
    each kind count together.  So it is judged when the leadership is over.
*   A leader that resumes its epoch need not show again what it has shown in it, except under `RunOp.strict_epochs`.
*   Too little of what is due, or none of it, is a violation.  Votes are judged of a server that was never established
    too, if it showed any: nobody leads who was not elected.
*   A server leads because it was elected, so votes that it names once it is established count only where it had shown
    none before: some servers then give those who acknowledged the epoch, and they may be more than elected it.
*   A vote for somebody else, or of an older round than the leader's, is no evidence.  The round of a voter that already
    followed or led is that of an earlier election and is not compared.  What a vote does not say counts as given.
*   A leadership that lasts until the history ends may show the rest in a report that never arrived: what it lacks is a
    reason for unknown, unless it was due a second before (in a history that was cut: 30 s before), whatever the error
    of its clock.
*   The same goes for a leader that had shown nothing of a kind yet, if it is killed within a second, or paused within a
    second and then killed.

Only reports of one server are compared, in that server's own order.  Memory: one leadership a host, and one
entry an epoch.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.intervals import FOREVER
from onethrone.checker.promises.interface import LEADER_STATES, Promise, Violations, ViolationType
from onethrone.checker.promises.leadership import Leaderships, ReportedLeadership
from onethrone.checker.quorums import Quorum
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result
from onethrone.checker.schema import CastVote, Started, State, Stopped

KIND_LABELS = {"votes": "votes", "epoch_acks": "epoch acks", "newleader_acks": "NEWLEADER acks"}

GRACE_NS = 1_000_000_000
"""Evidence that became due this shortly before the leader died, or the history ended, is not yet missing."""

NON_VOTERS_MAX = 100
"""Maximum number of sids of non-voters that are kept for a message."""


class PartialEvidence:
    """The sids that a leadership has shown of one kind of evidence, while they are not yet a quorum."""

    def __init__(self, op: Op, faults: list[dict[str, Any]], quorums: Quorum) -> None:
        self.sids: set[int] = set()
        self.quorums = quorums
        self.first = op.index
        self.last, self.time, self.faults = op.index, op.time, faults


class _EvidencedLeadership(ReportedLeadership):
    def __init__(self) -> None:
        super().__init__()
        self.partial: dict[str, PartialEvidence] = {}
        self.proven: set[str] = set()
        """The kinds of which it has shown a quorum."""
        self.elected_before = False
        """It showed votes before it was established."""
        self.required_since: dict[str, Op] = {}
        """Kind of evidence that it has to show -> the op since which it has to."""


class Evidence:
    """Checks `evidence` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = (State, Started, Stopped)
    state_filter = LEADER_STATES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name)
        self.leaderships = Leaderships(_EvidencedLeadership)
        self._proven: dict[tuple[Process, int], set[str]] = {}
        """By host and epoch, the kinds of which it has shown a quorum; empty if no leader may resume its epoch."""
        self.judged = 0
        self.unfinished: list[Reason] = []
        """Evidence that a leader had no time to show."""

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        ended, current = self.leaderships.feed(op)
        if ended is not None:
            self._end(op.process, ended, op)
        if current is not None:
            self._collect(op, op.process, op.value, current)

    def _collect(self, op: Op, host: Process, state: State, leadership: _EvidencedLeadership) -> None:
        if state.established:
            leadership.required_since.setdefault("votes", op)
            leadership.required_since.setdefault("epoch_acks", op)
            if state.phase == "broadcast":
                leadership.required_since.setdefault("newleader_acks", op)
        proof = state.evidence
        if proof is None:
            return
        votes = proof.votes
        if votes is not None and not (leadership.elected_before and leadership.established is not None):
            leadership.elected_before = leadership.established is None
            if isinstance(votes, dict):
                sid = self.cluster.run.sid(str(host))
                votes = [voter for voter, vote in votes.items() if _is_for(vote, sid, state)]
            self._add_sids(op, leadership, "votes", votes)
        if proof.epoch_acks is not None:
            self._add_sids(op, leadership, "epoch_acks", proof.epoch_acks)
        if proof.newleader_acks is not None:
            self._add_sids(op, leadership, "newleader_acks", proof.newleader_acks)

    def _add_sids(self, op: Op, leadership: _EvidencedLeadership, kind: str, sids: Collection[int]) -> None:
        if kind in leadership.proven:
            return
        quorums, partial = self.cluster.quorums, leadership.partial.get(kind)
        if quorums.may_be_quorum(sids if partial is None else partial.sids.union(sids)):
            leadership.proven.add(kind)
            return
        if partial is None:
            partial = leadership.partial[kind] = PartialEvidence(op, self.cluster.active_faults(), quorums)
        if new := set(sids) - partial.sids:
            partial.last, partial.time, partial.faults = op.index, op.time, self.cluster.active_faults()
            partial.quorums = quorums
            room = NON_VOTERS_MAX - len(partial.sids - quorums.voters)
            partial.sids.update(new & quorums.voters, sorted(new - quorums.voters)[:room])

    def _end(self, host: Process, leadership: _EvidencedLeadership, ended: Op | None) -> None:
        """Judges a leadership that the op `ended` ended, or (None) that lasts when the history ends."""
        required_since, partial = leadership.required_since, leadership.partial
        self.judged += bool(required_since)
        if leadership.epoch is not None and not self.cluster.run.strict_epochs:
            leadership.proven |= self._proven.get((host, leadership.epoch), set())
            self._proven[host, leadership.epoch] = leadership.proven
        due = list(required_since) if required_since or ended is None or "votes" not in partial else ["votes"]
        lacking = [kind for kind in due if kind not in leadership.proven]
        if not lacking:
            return
        early = [kind for kind in lacking if self._had_no_time(leadership, kind, ended)]
        if early and len(self.unfinished) < VIOLATIONS_MAX:
            label = " and ".join(KIND_LABELS[kind] for kind in early)
            leader = f"{host}, established at op {required_since[early[0]].index},"
            subject = f"the history ends before {leader}" if ended is None else f"{leader} was killed before it"
            self.unfinished.append(Reason("evidence-pending", f"{subject} showed its {label}", (str(host),)))
        lacking = [kind for kind in lacking if kind not in early]
        for kind in lacking:
            if kind in partial:
                self._too_few(host, leadership.epoch, KIND_LABELS[kind], partial[kind])
        missing = [kind for kind in lacking if kind not in partial]
        if missing:
            op = required_since[missing[0]]
            label = " and ".join(KIND_LABELS[kind] for kind in missing)
            message = f"{host} was established in epoch {op.value.epoch} (op {op.index}) and never showed its {label}"
            self.violations.add_report(NO_EVIDENCE, message, op, [], self.cluster, epoch=op.value.epoch)

    def _too_few(self, host: Process, epoch_number: int | None, label: str, partial: PartialEvidence) -> None:
        quorums = partial.quorums
        voters = sorted(quorums.voters & partial.sids)
        others = sorted(partial.sids - quorums.voters)
        ignored = f" (ignoring {others}, which are not voters)" if others else ""
        epoch = f" epoch {epoch_number}" if epoch_number is not None else ""
        message = (
            f"{host} leads{epoch} with {label} from {voters}{ignored}: "
            f"not a quorum of {sorted(quorums.voters)} (op {partial.last})"
        )
        self.violations.add(
            NO_QUORUM,
            message,
            [partial.first, partial.last],
            [str(host)],
            partial.faults,
            partial.time,
            epoch=epoch_number,
            shown=len(voters),
            voters=len(quorums.voters),
        )

    def _had_no_time(self, leadership: _EvidencedLeadership, kind: str, ended: Op | None) -> bool:
        """Whether this evidence may be in a report that nobody has, or that the server did not live to write."""
        if ended is None:
            ends = self.cluster.horizon
            return leadership.required_since[kind].latest > (ends if ends != FOREVER else self.cluster.now - GRACE_NS)
        if ended.f != "stopped" or ended.value.how not in ("signal", "power") or kind in leadership.partial:
            return False
        host, ran_until = str(ended.process), ended.earliest
        if not self.cluster.possible.isdisjoint([("paused", host), ("cpu", host)]):
            ran_until = min(ran_until, self.cluster.fault_state.paused_at[host])
        return leadership.required_since[kind].latest > ran_until - GRACE_NS

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        for host, leadership in self.leaderships.active.items():
            self._end(host, leadership, None)
        none = Reason("no-leader-ever", "no leader was established, so there is no evidence to check")
        reasons = self.unfinished + ([] if self.judged else [none])
        return self.violations.result({"leaderships": self.judged}, reasons)


def _is_for(vote: CastVote, sid: int, state: State) -> bool:
    """Whether this vote is for the leader `sid` in its round, as far as it says."""
    leader, cast = vote.leader, vote.round
    if leader is not None and str(leader) != str(sid):  # a sid may stand in quotes
        return False
    if type(cast) is not int or state.round is None or vote.state in ("FOLLOWING", "LEADING"):
        return True
    return cast >= state.round


# ---- the declaration -------------------------------------------------------------------------------------------------

NO_QUORUM = ViolationType(
    code="no-quorum",
    severity="high",
    title="a leader's votes or acknowledgements were no quorum",
    damage=lambda of: f"{of.servers} became {of.words.leader} without a quorum",
    rank=70,
)

NO_EVIDENCE = ViolationType(
    code="no-evidence",
    severity="high",
    title="a leader never showed its votes or acknowledgements",
    damage=lambda of: f"{of.servers} became {of.words.leader} without showing a quorum",
    rank=130,
)


PROMISE = Promise(
    name="evidence",
    statement="Every {leader} can show that a quorum voted for it and acknowledged its {epoch}.",
    category="safety",
    check=Evidence,
    violation_types=(NO_QUORUM, NO_EVIDENCE),
    needs=("internals",),
    rests_on="absence",
    counts_quorums=True,
    is_broken_unclaimed=lambda _: False,  # a system that does not claim it shows no evidence
    stat_labels={"leaderships": "leaders checked"},
)
