"""`fencing-tokens`: each leadership has a token of its own, and tokens rise (docs/judging.md, "fencing-tokens").

A resource that refuses tokens below the greatest it has seen is safe from a stale leader (Kleppmann, "How to do
distributed locking", 2016).  That works only if two rules hold:

1.  No two candidates have the same token.  One candidate may have a token twice: it may get its own lease back.
2.  A candidate that asks for the lease after a token was used gets a greater one.

A late act with an old token breaks neither rule.  It is what tokens are for, so such acts are only counted.  But if a
whole, long leadership is late, and we do not know when it asked, we cannot tell whether rule 2 held.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import accumulate, pairwise

from onethrone.checker.leases.findings import Findings
from onethrone.checker.leases.leaderships import Leadership, earliest
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.plural import plural
from onethrone.checker.promises.interface import FromRecord, Promise, ViolationType
from onethrone.checker.results import Reason, Result, Violation, not_reported, seconds
from onethrone.checker.run_facts import RunFacts
from onethrone.checker.wording import Phrases, PromiseSummary, name_servers

DATA_LOST = Reason("store-lost-data", "the store had lost data, and with it perhaps its last token")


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

    def refused_acts(self, leadership: Leadership) -> int:
        """Counts the acts that surely came after one with a greater token."""
        refused = [self.refuses(leadership, earliest(act)) is not None for act in leadership.acts]
        folded = (
            act.value.folded for act, both in zip(leadership.acts[1:], pairwise(refused), strict=True) if all(both)
        )
        return sum(refused) + sum(folded)


def judge(record: LeaseRecord, facts: RunFacts) -> Result:
    """Judges the promise."""
    leaderships = [leadership for leadership in record.leaderships if leadership.token is not None]
    if not leaderships:
        return not_reported(PROMISE.name, "no candidate printed a token")
    findings = Findings(PROMISE, record, facts)
    fence, losses = _Fence(leaderships), record.spans("data-loss")
    for violation in _violations(leaderships, fence, findings, max(record.lease.duration_ns, record.lease.grace_ns)):
        after_loss = losses and losses[0][0] <= violation.time and not record.lease.strict
        findings.accuse(violation, DATA_LOST if after_loss else None)
    stats = {"tokens": len(set(map(_token, leaderships))), "fenced_acts": sum(map(fence.refused_acts, leaderships))}
    tested = len({leadership.host for leadership in leaderships}) > 1
    return findings.result(stats, "" if tested else "only one candidate acted with a token")


def _violations(
    leaderships: Sequence[Leadership], fence: _Fence, findings: Findings, tail_ns: int
) -> Iterator[Violation]:
    holders: dict[int, dict[str, Leadership]] = {}
    claims: set[tuple[str, int, int]] = set()
    for leadership in leaderships:
        token, host, asked = _token(leadership), leadership.host, leadership.asked
        if (host, token, leadership.claims) in claims:  # these acts are merely late
            continue
        claims.add((host, token, leadership.claims))
        holders.setdefault(token, {}).setdefault(host, leadership)
        if earlier := next((other for other in holders[token].values() if other.host != host), None):
            message = f"{host} acted with the fencing token {token}, which {earlier.host} had used"
            yield _describe(TOKEN_REUSED, message, earlier, leadership, findings)
        elif asked is not None and (earlier := fence.refuses(leadership, earliest(asked))):
            message = (
                f"{host} acted with the fencing token {token}, although {earlier.host} had used {earlier.token} "
                f"before {host} began to compete"
            )
            violation = _describe(TOKEN_DECREASED, message, earlier, leadership, findings)
            violation.ops = sorted([*violation.ops, asked.index])
            violation.numbers["previous_token"] = _token(earlier)
            yield violation
        elif leadership.lasted - leadership.begun > tail_ns and (
            earlier := fence.refuses(leadership, leadership.begun)
        ):
            message = (
                f"{host} acted with the fencing token {token} for {seconds(leadership.lasted - leadership.begun)} s "
                f"after {earlier.host} had used {earlier.token}, but may have won it earlier"
            )
            findings.doubt(Reason("token-unclear", message, tuple(sorted({host, earlier.host}))))


def _describe(
    kind: ViolationType, message: str, earlier: Leadership, later: Leadership, findings: Findings
) -> Violation:
    hosts = list({earlier.host, later.host})
    violation = findings.describe(kind, message, [earlier.acts[0], later.acts[0]], hosts, later.begun)
    violation.leader, violation.numbers = later.host, {"token": _token(later)}
    return violation


# ---- the declaration -------------------------------------------------------------------------------------------------


def _worst_token(of: Phrases) -> str:
    return str(of.worst.numbers.get("token", "unknown"))


def _lower_token(of: Phrases) -> str:
    return f"{name_servers([of.worst.leader or ''])} took over with a lower fencing token, {_worst_token(of)}"


def _unharmed(summary: PromiseSummary) -> str:
    overlapped = summary.results["mutual-exclusion"].status == "invalid"
    return "The tokens were in order, so a fence would have refused the old holder." if overlapped else ""


TOKEN_REUSED = ViolationType(
    code="token-reused",
    severity="high",
    title="two candidates had the same fencing token",
    damage=lambda of: f"{of.worst_servers} acted with the same fencing token, {_worst_token(of)}",
    rank=10,
)

TOKEN_DECREASED = ViolationType(
    code="token-decreased",
    severity="high",
    title="a new leader had a lower fencing token",
    damage=_lower_token,
    rank=20,
)


PROMISE = Promise(
    name="fencing-tokens",
    statement="Each leadership has a token of its own, higher than those before it.",
    category="safety",
    check=FromRecord(LeaseRecord, judge),
    violation_types=(TOKEN_REUSED, TOKEN_DECREASED),
    stat_labels={"fenced_acts": "late acts that a fence would refuse"},
    held=lambda summary: f"each of {plural(summary.result.stats['tokens'], 'fencing token')} had one holder",
    unharmed=_unharmed,
)
