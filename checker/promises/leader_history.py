"""Promise `leader-history`: the history of an elected leader is at least as good as that of some quorum.

The rule (docs/judging.md, "leader-history"; ZAB's discovery phase, and the election restriction in section 5.4.1 of the
Raft paper).  A leader reports its `own` (current epoch, last zxid) at its election, and the `epoch_acks` of the servers
that acknowledged its epoch, each with its (current epoch, last zxid).  Pairs compare by epoch, then by zxid.  The
servers whose pair is not better than `own`, and the leader itself, hold a quorum:

    own (2, 7), acks {1: (2, 7), 2: (1, 9), 3: (2, 8)}      kept: 1 and 2 are a quorum of three
    own (2, 7), acks {1: (2, 8), 2: (2, 7), 3: (2, 8)}      broken if 2 leads: 1 and 3 are better

It makes the leader's history contain every committed transaction: a quorum has each of those, and two quorums overlap.

Only leaderships (`checker.promises.leadership`) that are established at some time are judged: a server that only won a
vote leads nobody.  An ack with an unknown epoch or zxid does not count against the leader.  Acks that are no quorum at
all prove nothing here; `evidence` judges them.

Each report is judged by itself, so no clock error matters.  If it does not state that its leader is established, the
violation also names the report that does, and names no server but the leader.  `checker.inconclusive` withdraws such a
violation if events of that host are missing, since the two reports may belong to different leaderships.

Memory: one entry for each leader and epoch, and the first hundred reports of each leadership under way that are worse
than its quorum.
"""

from __future__ import annotations

from typing import Any

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import Op
from onethrone.checker.promises.interface import LEADER_STATES, Promise, Violations, ViolationType
from onethrone.checker.promises.leadership import Leaderships, ReportedLeadership
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result
from onethrone.checker.schema import LeaderEvidence, Started, State, Stopped
from onethrone.checker.wording import Phrases, name_servers


class _ComparedLeadership(ReportedLeadership):
    def __init__(self) -> None:
        super().__init__()
        self.shows_acks = False
        self.compared = False
        self.worse: list[tuple[str, Op, list[str], list[dict[str, Any]]]] = []
        """Reports of it that are worse than its quorum, while it is not established."""


class LeaderHistory:
    """Checks `leader-history` for the group whose state is `cluster`."""

    op_types: tuple[type, ...] = (State, Started, Stopped)
    state_filter = LEADER_STATES

    def __init__(self, cluster: ClusterState) -> None:
        self.cluster = cluster
        self.violations = Violations(PROMISE.name)
        self.leaderships = Leaderships(_ComparedLeadership)
        self.judged: set[tuple[str, int | None]] = set()
        """Established leaders that showed their own pair, with the epoch."""
        self.leaders = 0
        """Reports of established leaders with epoch acks."""

    def feed(self, op: Op) -> None:
        """Processes the next op; see `Checker.feed`."""
        _, leadership = self.leaderships.feed(op)
        if leadership is None:
            return
        proof = op.value.evidence
        if proof is not None and proof.epoch_acks is not None:
            leadership.shows_acks = True
            self._compare(op, proof, leadership)
        if leadership.established is not None:
            self.leaders += leadership.shows_acks
            if leadership.compared:
                self.judged.add((str(op.process), leadership.epoch))
            for message, report, better, faults in leadership.worse:
                host, by_itself = str(op.process), report.value.established
                ops = [report.index] if by_itself else [report.index, leadership.established.index]
                servers = [host, *better] if by_itself else [host]
                self.violations.add(
                    LEADER_BEHIND, message, ops, servers, faults, report.time, leader=host, epoch=leadership.epoch
                )
            leadership.worse.clear()

    def _compare(self, op: Op, proof: LeaderEvidence, leadership: _ComparedLeadership) -> None:
        own, acks = _pair(proof.own), proof.epoch_acks
        if own is None or not isinstance(acks, dict):
            return
        host = str(op.process)
        leadership.compared = True
        ahead = {sid: pair for sid, ack in acks.items() if (pair := _pair(ack)) is not None and pair > own}
        if not ahead or not self.cluster.quorums.is_quorum(acks):  # too few acks are for `evidence`
            return
        if self.cluster.quorums.may_be_quorum(acks.keys() - ahead.keys() | {self.cluster.run.sid(host)}):
            return
        better = {self.cluster.run.host(sid): ahead[sid] for sid in sorted(ahead)}
        names = ", ".join(f"{name} ({epoch}, 0x{zxid:x})" for name, (epoch, zxid) in better.items())
        epoch = f" epoch {leadership.epoch}" if leadership.epoch is not None else ""
        message = (
            f"{host} leads{epoch} from (current epoch {own[0]}, zxid 0x{own[1]:x}), which is behind "
            f"its quorum: {names} {'is' if len(better) == 1 else 'are'} ahead (op {op.index})"
        )
        if leadership.established is not None or len(leadership.worse) < VIOLATIONS_MAX:
            leadership.worse.append((message, op, list(better), self.cluster.active_faults()))

    def finish(self) -> Result:
        """Returns the result, after the last op."""
        reasons = []
        if self.leaders and not self.judged:
            reasons.append(Reason("not-reported", "no leader showed how far its own log goes"))
        untested = "" if self.leaders else "no established leader showed the logs of its quorum"
        return self.violations.result({"leaders_judged": len(self.judged)}, reasons, untested)


def _pair(value: Any) -> tuple[int, int] | None:
    """(current epoch, last zxid), or None where either is unknown."""
    if type(value) is list and len(value) == 2:
        epoch, zxid = value
        if type(epoch) is int and type(zxid) is int:
            return epoch, zxid
    return None


# ---- the declaration -------------------------------------------------------------------------------------------------


def _behind(of: Phrases) -> str:
    leaders = name_servers(violation.leader or "" for violation in of.violations)
    return f"{leaders} became {of.words.leader} with an outdated log"


LEADER_BEHIND = ViolationType(
    code="leader-behind",
    severity="high",
    title="a leader's history was behind its quorum's",
    damage=_behind,
    rank=60,
    data_fault_rule="outdated leader",
)


PROMISE = Promise(
    name="leader-history",
    statement="A new {leader}'s log is at least as up to date as the logs of a quorum.",
    category="safety",
    check=LeaderHistory,
    violation_types=(LEADER_BEHIND,),
    needs=("internals",),
    rests_on="adjacency",
    counts_quorums=True,
    stat_labels={"leaders_judged": "leaders checked"},
)
