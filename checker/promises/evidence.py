"""Promise `evidence`: every established leader shows a quorum of distinct voters, and a quorum of epoch acks.

The rule.  While a server leads, its reports carry `evidence`:

================  ======================================================  ============================================
`votes`           sids (a list, or an object by sid) that voted for it    due from an established leader
`epoch_acks`      sid -> [current epoch, last zxid] of who acknowledged   due from an established leader
`newleader_acks`  sids that acknowledged NEWLEADER                        due from one that is established in broadcast
================  ======================================================  ============================================

`checker.quorums` decides what a quorum is, not the server: only voters count, and each once.

*   A leadership (`checker.promises.leadership`) may show its evidence in any of its reports, and in pieces: the sids of
    each kind count together.  So it is judged when the leadership is over.
*   Too little of what is due, or none of it, is a violation.  Votes are judged of a server that was never established
    too, if it showed any: nobody leads who was not elected.
*   A server leads because it was elected, so votes that it names once it is established count only where it had shown
    none before: some servers then give those who acknowledged the epoch, and they may be more than elected it.
*   A vote for somebody else, or of an older round than the leader's, is no evidence.  The round of a voter that already
    followed or led is that of an earlier election and is not compared.  What a vote does not say counts as given.
*   A leadership that still lasts when knowledge ends may show the rest in a report that nobody has: what it lacks is a
    reason for unknown, unless it was due a second before (in a history that was cut: 30 s before), whatever the error
    of its clock.
*   The same goes for a leader that had shown nothing of a kind yet, if it is killed within a second, or paused within a
    second and then killed.

Only reports of one server are compared, in that server's own order.  Memory: one leadership a host.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op, Process
from onethrone.checker.promises.leadership import Leadership, Leaderships
from onethrone.checker.results import OF_LEADERS, VIOLATIONS_MAX, Reason, Result, Violations
from onethrone.checker.schema import CastVote, Started, State, Stopped
from onethrone.checker.servers import FOR_EVER

NEEDED = {"votes": "votes", "epoch_acks": "epoch acks", "newleader_acks": "NEWLEADER acks"}

FRESH_NS = 1_000_000_000
"""A leader that had to show its evidence only this shortly before it died or the history ended had no time for it."""

STRANGERS_MAX = 100
"""Maximum number of sids that are kept of those who are no voters."""


class EvidenceShown:
    """What a leadership has shown of one kind, while that is no quorum."""

    def __init__(self, op: Op, faults: list[dict[str, Any]]) -> None:
        self.sids: set[int] = set()
        self.first = op.index
        self.last, self.time, self.faults = op.index, op.time, faults


class _ShowingLeadership(Leadership):
    def __init__(self) -> None:
        super().__init__()
        self.shown: dict[str, EvidenceShown] = {}
        self.proven: set[str] = set()
        """The kinds of which it has shown a quorum."""
        self.elected_before = False
        """It showed votes before it was established."""
        self.claims: dict[str, Op] = {}
        """Kind of evidence that it has to show -> the op since which it has to."""


class Evidence:
    name = "evidence"
    takes: tuple[type, ...] = (State, Started, Stopped)
    states = OF_LEADERS

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(self.name)
        self.leaderships = Leaderships(_ShowingLeadership)
        self.judged = 0
        self.unfinished: list[Reason] = []
        """Evidence that a leader had no time to show."""

    def feed(self, op: Op) -> None:
        ended, now = self.leaderships.take(op)
        if ended is not None:
            self._end(op.process, ended, op)
        if now is not None:
            self._look(op, op.process, op.value, now)

    def _look(self, op: Op, host: Process, state: State, leadership: _ShowingLeadership) -> None:
        if state.established:
            leadership.claims.setdefault("votes", op)
            leadership.claims.setdefault("epoch_acks", op)
            if state.phase == "broadcast":
                leadership.claims.setdefault("newleader_acks", op)
        proof = state.evidence
        if proof is None:
            return
        votes = proof.votes
        if votes is not None and not (leadership.elected_before and leadership.established is not None):
            leadership.elected_before = leadership.established is None
            if isinstance(votes, dict):
                sid = self.cluster.run.sid(str(host))
                votes = [voter for voter, vote in votes.items() if _is_for(vote, sid, state)]
            self._show(op, leadership, "votes", votes)
        if proof.epoch_acks is not None:
            self._show(op, leadership, "epoch_acks", proof.epoch_acks)
        if proof.newleader_acks is not None:
            self._show(op, leadership, "newleader_acks", proof.newleader_acks)

    def _show(self, op: Op, leadership: _ShowingLeadership, kind: str, sids: Collection[int]) -> None:
        if kind in leadership.proven:
            return
        quorums, shown = self.cluster.quorums, leadership.shown.get(kind)
        if quorums.is_quorum(sids if shown is None else shown.sids.union(sids)):
            leadership.proven.add(kind)
            return
        if shown is None:
            shown = leadership.shown[kind] = EvidenceShown(op, self.cluster.faults_now())
        if new := set(sids) - shown.sids:
            shown.last, shown.time, shown.faults = op.index, op.time, self.cluster.faults_now()
            room = STRANGERS_MAX - len(shown.sids - quorums.voters)
            shown.sids.update(new & quorums.voters, sorted(new - quorums.voters)[:room])

    def _end(self, host: Process, leadership: _ShowingLeadership, ended: Op | None) -> None:
        """Judges a leadership that the op `ended` ended, or (None) that lasts when the history ends."""
        claims, shown = leadership.claims, leadership.shown
        self.judged += bool(claims)
        due = list(claims) if claims or ended is None or "votes" not in shown else ["votes"]
        lacking = [kind for kind in due if kind not in leadership.proven]
        if not lacking:
            return
        early = [kind for kind in lacking if self._had_no_time(leadership, kind, ended)]
        if early and len(self.unfinished) < VIOLATIONS_MAX:
            words = " and ".join(NEEDED[kind] for kind in early)
            who = f"{host}, established at op {claims[early[0]].index},"
            before = f"the history ends before {who}" if ended is None else f"{who} was killed before it"
            self.unfinished.append(Reason("evidence-pending", f"{before} showed its {words}", (str(host),)))
        lacking = [kind for kind in lacking if kind not in early]
        for kind in lacking:
            if kind in shown:
                self._too_few(host, leadership.epoch, NEEDED[kind], shown[kind])
        missing = [kind for kind in lacking if kind not in shown]
        if missing:
            op = claims[missing[0]]
            words = " and ".join(NEEDED[kind] for kind in missing)
            message = f"{host} was established in epoch {op.value.epoch} (op {op.index}) and never showed its {words}"
            self.violations.add(
                "no-evidence",
                message,
                [op.index],
                [str(host)],
                self.cluster.faults_now(),
                op.time,
                epoch=op.value.epoch,
            )

    def _too_few(self, host: Process, of_epoch: int | None, words: str, shown: EvidenceShown) -> None:
        quorums = self.cluster.quorums
        voters = sorted(quorums.voters & shown.sids)
        others = sorted(shown.sids - quorums.voters)
        beside = f" (beside {others}, who are not voters)" if others else ""
        epoch = f" epoch {of_epoch}" if of_epoch is not None else ""
        message = (
            f"{host} leads{epoch} with {words} of {voters}{beside}: "
            f"not a quorum of {sorted(quorums.voters)} (op {shown.last})"
        )
        self.violations.add(
            "no-quorum",
            message,
            [shown.first, shown.last],
            [str(host)],
            shown.faults,
            shown.time,
            epoch=of_epoch,
            shown=len(voters),
            voters=len(quorums.voters),
        )

    def _had_no_time(self, leadership: _ShowingLeadership, kind: str, ended: Op | None) -> bool:
        """Whether this evidence may be in a report that nobody has, or that the server did not live to write."""
        if ended is None:
            ends = self.cluster.knowledge_ends
            return leadership.claims[kind].latest > (ends if ends != FOR_EVER else self.cluster.now - FRESH_NS)
        if ended.f != "stopped" or ended.value.how not in ("signal", "power") or kind in leadership.shown:
            return False
        host, ran_until = str(ended.process), ended.earliest
        if ("paused", host) in self.cluster.possible:
            ran_until = min(ran_until, self.cluster.fault_state.paused_at[host])
        return leadership.claims[kind].latest > ran_until - FRESH_NS

    def finish(self) -> Result:
        for host, leadership in self.leaderships.under_way.items():
            self._end(host, leadership, None)
        none = Reason("no-leader-ever", "no established leader, so no evidence to look at")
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
