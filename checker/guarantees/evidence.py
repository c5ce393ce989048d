"""Promise `evidence`: every established leader shows the quorums that ZAB requires.

    votes            who voted for it                due once it is established, or if it showed any and then gave up
    epoch_acks       who acknowledged its epoch      due once it is established
    newleader_acks   who acknowledged NEWLEADER      due once it is established in phase `broadcast`

The rules:

1.  A leadership may show each kind in pieces, in any of its reports.  Together they have to be a quorum of some
    configuration that is possible then.  A leader that may resume its epoch need not show them again.
2.  Votes that it names once it is established count only if it showed none before: some servers then list their acks.
3.  A vote for somebody else does not count.  Nor does one of an older round, unless the voter already follows or leads.
4.  The promise is unknown if the leader had no time: the evidence became due in the last second of the history, or the
    leader showed none of it and was killed, or paused and then killed, within a second.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator

from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.leaderships import Leadership, hosts_of, leaderships, quorum_at
from onethrone.checker.facts.table import Table
from onethrone.checker.findings import Findings
from onethrone.checker.history import Op
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.results import Reason, Result
from onethrone.checker.schema import CastVote, State

LABELS = {"votes": "votes", "epoch_acks": "epoch acks", "newleader_acks": "NEWLEADER acks"}
RESTS_ON: tuple[Proof, ...] = ("absence", "voters")

GRACE_NS = 1_000_000_000
"""Evidence that became due this shortly before the leader died, or the history ended, is not yet missing."""

NON_VOTERS_MAX = 100
"""Maximum number of sids of non-voters in a message."""

Pieces = list[tuple[Op, Collection[int]]]
"""The reports that show one kind of evidence, each with its sids."""


def check(table: Table) -> Result:
    """Judges each leadership."""
    findings, reasons = Findings(table, GUARANTEE.name), list[Reason]()
    proven_in: dict[tuple[str, int | None], set[str]] = defaultdict(set)
    for leadership in leaderships(table):
        shown = _shown(table, leadership)
        may_resume = leadership.epoch is not None and not table.run.strict_epochs
        proven = proven_in[leadership.host, leadership.epoch] if may_resume else set()
        proven.update(kind for kind, pieces in shown.items() if _is_quorum(table, pieces))
        if lacking := {kind: op for kind, op in _due(leadership, shown).items() if kind not in proven}:
            reasons += _check_evidence(table, findings, leadership, lacking, shown)
    checked = sum(leadership.established is not None for leadership in leaderships(table))
    if not checked:
        reasons.append(Reason("no-leader-ever", "no leader was elected, so there is no quorum to check"))
    return findings.result({"leaderships": checked}, reasons)


def _shown(table: Table, leadership: Leadership) -> dict[str, Pieces]:
    """Applies rules 2 and 3."""
    shown: dict[str, Pieces] = defaultdict(list)
    sid, established, has_all_votes = table.run.sid(leadership.host), leadership.established, False
    for op in leadership.reports:
        has_all_votes |= op is established and "votes" in shown
        for kind in LABELS if op.value.evidence else ():
            sids = getattr(op.value.evidence, kind)
            if kind == "votes" and isinstance(sids, dict):
                sids = [voter for voter, vote in sids.items() if _is_for(vote, sid, op.value)]
            if sids is not None and not (kind == "votes" and has_all_votes):
                shown[kind].append((op, sids))
    return shown


def _is_for(vote: CastVote, sid: int, state: State) -> bool:
    """Whether this vote is for the leader `sid` in its round, as far as it says."""
    if vote.leader is not None and str(vote.leader) != str(sid):  # a sid may stand in quotes
        return False
    if type(vote.round) is not int or state.round is None or vote.state in ("FOLLOWING", "LEADING"):
        return True
    return vote.round >= state.round


def _is_quorum(table: Table, pieces: Pieces) -> bool:
    hosts: set[str] = set()
    for op, sids in pieces:
        hosts |= hosts_of(table, sids)
        if quorum_at(table, op.time).may_be_quorum(hosts):
            return True
    return False


def _due(leadership: Leadership, shown: Collection[str]) -> dict[str, Op]:
    """The kinds that it has to show, each with the report since which it has to."""
    if (established := leadership.established) is None:
        return {"votes": leadership.reports[0]} if leadership.ended_by and "votes" in shown else {}
    serving = next((op for op in leadership.reports if op.value.established and op.value.phase == "broadcast"), None)
    return {"votes": established, "epoch_acks": established} | ({"newleader_acks": serving} if serving else {})


def _had_no_time(table: Table, leadership: Leadership, due: Op, has_shown_some: bool) -> bool:
    """Applies rule 4."""
    if (end := leadership.ended_by) is None:
        return due.latest > min(table.horizon, table.last_time - GRACE_NS)
    if has_shown_some or end.f != "stopped" or end.value.how not in ("signal", "power"):
        return False
    pauses = table.when("paused", "cpu", of=leadership.host).may.overlapping(end.earliest, end.latest + 1)
    return due.latest > min([end.earliest, *(since for since, _ in pauses)]) - GRACE_NS


def _check_evidence(
    table: Table, findings: Findings, leadership: Leadership, lacking: dict[str, Op], shown: dict[str, Pieces]
) -> Iterator[Reason]:
    host, missing = leadership.host, []
    for kind, op in lacking.items():
        if _had_no_time(table, leadership, op, kind in shown):
            leader = f"{host}, elected at op {op.index},"
            subject = f"{leader} was killed before it" if leadership.ended_by else f"the history ends before {leader}"
            yield Reason("evidence-pending", f"{subject} reported its {LABELS[kind]}", (host,))
        elif kind in shown:
            _add_too_few(table, findings, leadership, LABELS[kind], shown[kind])
        else:
            missing.append(kind)
    if missing:
        op, labels = lacking[missing[0]], " and ".join(LABELS[kind] for kind in missing)
        message = f"{host} became leader of epoch {op.value.epoch} (op {op.index}) but never reported its {labels}"
        findings.add(NO_EVIDENCE, message, [op.index], [host], op.time, rests_on=RESTS_ON, epoch=op.value.epoch)


def _add_too_few(table: Table, findings: Findings, leadership: Leadership, label: str, pieces: Pieces) -> None:
    first = last = pieces[0][0]
    host, epoch, sids = leadership.host, leadership.epoch, set[int]()
    for op, more in pieces:
        if not sids.issuperset(more):
            last = op
            sids.update(more)
    voters = set(map(table.run.sid, quorum_at(table, last.time).voters))
    ignored = f" (ignoring {sorted(sids - voters)[:NON_VOTERS_MAX]}, which are not voters)" if sids - voters else ""
    message = (
        f"{host} leads{'' if epoch is None else f' epoch {epoch}'} with {label} from {sorted(sids & voters)}{ignored}, "
        f"which is not a quorum of {sorted(voters)} (op {last.index})"
    )
    numbers = {"epoch": epoch, "shown": len(sids & voters), "voters": len(voters)}
    finding = findings.new(NO_QUORUM, message, [first.index, last.index], [host], last.time, **numbers)
    findings.append(finding, RESTS_ON)


# ---- the declaration -------------------------------------------------------------------------------------------------

NO_QUORUM = ViolationType(
    code="no-quorum",
    severity="high",
    title="a leader was elected without a quorum",
    impact=lambda of: f"{of.servers} became {of.words.leader} without a quorum",
    rank=70,
)

NO_EVIDENCE = ViolationType(
    code="no-evidence",
    severity="high",
    title="a leader never reported its votes or acknowledgments",
    impact=lambda of: f"{of.servers} became {of.words.leader} without reporting a quorum",
    rank=130,
)


GUARANTEE = Guarantee(
    name="evidence",
    statement="Every {leader} can show that a quorum voted for it and acknowledged its {epoch}.",
    category="safety",
    check=check,
    violation_types=(NO_QUORUM, NO_EVIDENCE),
    needs=("internals",),
    warns_if_unenforced=lambda _: False,  # a system that does not claim it shows no evidence
    stat_labels={"leaderships": "leaders checked"},
)
