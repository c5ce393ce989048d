"""Promise `fencing-tokens`: each leadership has its own token, and tokens rise (docs/checking.md, "fencing-tokens").

A resource that refuses tokens below the greatest it has seen is safe from a stale leader (Kleppmann, "How to do
distributed locking", 2016).  That works only if two rules hold:

1.  No two candidates have the same token.  One candidate may have a token twice: it may get its own lease back.
2.  A candidate that asks for the lease (by `want`, or by starting) after a token was used gets a greater one.

A late act with an old token breaks neither rule.  It is what tokens are for, so such acts are only counted.  But if a
whole, long leadership is late, and we do not know when it asked, we cannot tell whether rule 2 held.  Once the store
may have lost data, a finding makes the promise unknown, unless the run is `strict`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from itertools import accumulate, pairwise

from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.facts.candidates import earliest, lease_of
from onethrone.checker.facts.forgetting.breaches import store_losses
from onethrone.checker.facts.intervals import FOREVER
from onethrone.checker.facts.table import Table
from onethrone.checker.findings import Findings
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.leases.leaderships import Leadership, leaderships
from onethrone.checker.results import Reason, Result, not_reported, seconds
from onethrone.checker.wording import GuaranteeSummary, Phrases, name_servers

DATA_LOST = Reason("store-lost-data", "the lock service had lost data, possibly including its latest token")


def _token(leadership: Leadership) -> int:
    assert leadership.token is not None
    return leadership.token


class _Fence:
    """The greatest token that had surely been used by each time.  `leaderships` have tokens, and are in order."""

    def __init__(self, leaderships: Sequence[Leadership]) -> None:
        self._times = [leadership.begun for leadership in leaderships]
        self._greatest: list[Leadership] = list(accumulate(leaderships, partial(max, key=_token)))

    def refuses(self, leadership: Leadership, time: int) -> Leadership | None:
        """Returns a leadership with a greater token that had begun before this time, in ns, if there is one."""
        position = bisect_left(self._times, time)
        greatest = self._greatest[position - 1] if position else leadership
        return greatest if _token(greatest) > _token(leadership) else None

    def refused_work_reports(self, leadership: Leadership) -> int:
        """Counts the acts that surely came after one with a greater token."""
        refused = [self.refuses(leadership, earliest(report)) is not None for report in leadership.work_reports]
        folded = (
            report.value.folded
            for report, both in zip(leadership.work_reports[1:], pairwise(refused), strict=True)
            if all(both)
        )
        return sum(refused) + sum(folded)


def check(table: Table) -> Result:
    """Judges the leaderships that have a token."""
    with_tokens = [leadership for leadership in leaderships(table) if leadership.token is not None]
    if not with_tokens:
        return not_reported(GUARANTEE.name, "no candidate printed a token")
    findings, fence, reasons = Findings(table, GUARANTEE.name), _Fence(with_tokens), []
    holders: dict[int, dict[str, Leadership]] = {}
    for one in _first_claims(with_tokens):
        token, host, length_ns = _token(one), one.host, one.lasted - one.begun
        holders.setdefault(token, {}).setdefault(host, one)
        if earlier := next((other for other in holders[token].values() if other.host != host), None):
            _report_violation(table, findings, TOKEN_REUSED, f"which {earlier.host} had used", earlier, one)
        elif one.asked and (earlier := fence.refuses(one, earliest(one.asked))):
            clause = f"although {earlier.host} had used {earlier.token} before {host} started competing for the lease"
            _report_violation(table, findings, TOKEN_DECREASED, clause, earlier, one)
        elif length_ns > lease_of(table).tail_ns and (earlier := fence.refuses(one, one.begun)):
            message = (
                f"{host} used fencing token {token} for {seconds(length_ns)} s "
                f"after {earlier.host} had used {earlier.token}, but may have acquired its token earlier"
            )
            reasons.append(Reason("token-unclear", message, tuple(sorted({host, earlier.host}))))
    stats = {"tokens": len(holders), "fenced_work_reports": sum(map(fence.refused_work_reports, with_tokens))}
    is_tested = len({leadership.host for leadership in with_tokens}) > 1
    return findings.result(stats, reasons, "" if is_tested else "only one candidate used a fencing token")


def _first_claims(with_tokens: Sequence[Leadership]) -> list[Leadership]:
    """Leaves out those that repeat their host's token without a `lead` or a restart.  Such acts are merely late."""
    firsts: dict[object, Leadership] = {}
    for one in with_tokens:
        firsts.setdefault((one.host, one.token, one.claims), one)
    return list(firsts.values())


def _report_violation(
    table: Table, findings: Findings, kind: ViolationType, clause: str, earlier: Leadership, later: Leadership
) -> None:
    message = f"{later.host} used fencing token {later.token}, {clause}"
    asked = later.asked if kind is TOKEN_DECREASED else None
    ops = [op.index for op in (earlier.work_reports[0], later.work_reports[0], asked) if op]
    numbers = {"token": later.token, "previous_token": earlier.token if asked else None}
    finding = findings.new(kind, message, ops, [earlier.host, later.host], later.begun, **numbers)
    finding.leader = later.host
    is_explained = store_losses(table).touches(-FOREVER, later.begun) and not lease_of(table).strict
    # A missing line may show that the lower token was won earlier, but cannot undo a shared one.
    findings.append(finding, ["presence", "absence"] if asked else ["presence"], DATA_LOST if is_explained else None)


# ---- the declaration -------------------------------------------------------------------------------------------------


def _worst_token(of: Phrases) -> str:
    return str(of.worst.numbers.get("token", "unknown"))


def _lower_token(of: Phrases) -> str:
    return f"{name_servers([of.worst.leader or ''])} took over with a lower fencing token ({_worst_token(of)})"


def _unharmed(summary: GuaranteeSummary) -> str:
    overlapped = summary.results["mutual-exclusion"].status == "failed"
    return (
        "The fencing tokens were in order, so a resource that checks them would have rejected the old leader."
        if overlapped
        else ""
    )


TOKEN_REUSED = ViolationType(
    code="token-reused",
    severity="high",
    title="two candidates had the same fencing token",
    impact=lambda of: f"{of.worst_servers} used the same fencing token ({_worst_token(of)})",
    rank=10,
)

TOKEN_DECREASED = ViolationType(
    code="token-decreased",
    severity="high",
    title="a new leader had a lower fencing token",
    impact=_lower_token,
    rank=20,
)


GUARANTEE = Guarantee(
    name="fencing-tokens",
    statement="Each new leader gets a unique fencing token that is higher than all earlier tokens.",
    category="safety",
    check=check,
    election=THROUGH_LEASE,
    violation_types=(TOKEN_REUSED, TOKEN_DECREASED),
    stat_labels={"tokens": "fencing tokens", "fenced_work_reports": "late ACT lines that fencing would reject"},
    held=lambda summary: f"no fencing token was shared ({summary.result.stats['tokens']} checked)",
    unharmed=_unharmed,
)
