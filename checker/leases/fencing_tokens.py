"""`fencing-tokens`: each tenure has a token of its own, and tokens rise (docs/history.md, "fencing-tokens").

A resource that refuses tokens below the greatest it has seen is safe from a stale leader (Kleppmann, "How to do
distributed locking", 2016).  That works only if two rules hold:

1.  No two candidates have the same token.  One candidate may have a token twice: it may get its own lease back.
2.  A candidate that asks for the lease after a token was used gets a greater one.

A late act with an old token breaks neither rule.  It is what tokens are for, so such acts are only counted.  But if a
whole, long tenure is late, and we do not know when it asked, we cannot tell whether rule 2 held.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import accumulate, pairwise

from onethrone.checker.leases.findings import Findings
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.leases.tenures import Tenure, earliest
from onethrone.checker.results import Reason, Result, Violation, not_reported, seconds

NAME = "fencing-tokens"

DATA_LOST = Reason("store-lost-data", "the store had lost data, and with it perhaps its last token")


def _token(tenure: Tenure) -> int:
    assert tenure.token is not None
    return tenure.token


class _Fence:
    """The greatest token that had surely been used by each time.  `tenures` have tokens, and are in order."""

    def __init__(self, tenures: Sequence[Tenure]) -> None:
        self._times = [tenure.begun for tenure in tenures]
        self._greatest: list[Tenure] = list(accumulate(tenures, partial(max, key=_token)))

    def refuses(self, tenure: Tenure, time: int) -> Tenure | None:
        """Returns a tenure with a greater token that had begun before this time, in ns, if there is one."""
        position = bisect_left(self._times, time)
        greatest = self._greatest[position - 1] if position else tenure
        return greatest if _token(greatest) > _token(tenure) else None

    def refused_acts(self, tenure: Tenure) -> int:
        """Counts the acts that surely came after one with a greater token."""
        refused = [self.refuses(tenure, earliest(act)) is not None for act in tenure.acts]
        folded = (act.value.folded for act, both in zip(tenure.acts[1:], pairwise(refused), strict=True) if all(both))
        return sum(refused) + sum(folded)


def judge(record: LeaseRecord, all_tenures: Sequence[Tenure], findings: Findings) -> Result:
    """Judges the promise."""
    tenures = [tenure for tenure in all_tenures if tenure.token is not None]
    if not tenures:
        return not_reported(NAME, "no candidate printed a token")
    fence, losses = _Fence(tenures), record.spans("data-loss")
    for violation in _violations(tenures, fence, findings, max(record.lease.duration_ns, record.lease.grace_ns)):
        after_loss = losses and losses[0][0] <= violation.time and not record.lease.strict
        findings.accuse(violation, DATA_LOST if after_loss else None)
    stats = {"tokens": len(set(map(_token, tenures))), "fenced_acts": sum(map(fence.refused_acts, tenures))}
    tested = len({tenure.host for tenure in tenures}) > 1
    return findings.result(stats, "" if tested else "only one candidate acted with a token")


def _violations(tenures: Sequence[Tenure], fence: _Fence, findings: Findings, tail_ns: int) -> Iterator[Violation]:
    holders: dict[int, dict[str, Tenure]] = {}
    claims: set[tuple[str, int, int]] = set()
    for tenure in tenures:
        token, host, asked = _token(tenure), tenure.host, tenure.asked
        if (host, token, tenure.claims) in claims:  # these acts are merely late
            continue
        claims.add((host, token, tenure.claims))
        holders.setdefault(token, {}).setdefault(host, tenure)
        if earlier := next((other for other in holders[token].values() if other.host != host), None):
            message = f"{host} acted with the fencing token {token}, which {earlier.host} had used"
            yield _describe("token-reused", message, earlier, tenure, findings)
        elif asked is not None and (earlier := fence.refuses(tenure, earliest(asked))):
            message = (
                f"{host} acted with the fencing token {token}, although {earlier.host} had used {earlier.token} "
                f"before {host} began to compete"
            )
            violation = _describe("token-decreased", message, earlier, tenure, findings)
            violation.ops = sorted([*violation.ops, asked.index])
            violation.numbers["previous_token"] = _token(earlier)
            yield violation
        elif tenure.lasted - tenure.begun > tail_ns and (earlier := fence.refuses(tenure, tenure.begun)):
            message = (
                f"{host} acted with the fencing token {token} for {seconds(tenure.lasted - tenure.begun)} s after "
                f"{earlier.host} had used {earlier.token}, but may have won it earlier"
            )
            findings.doubt(Reason("token-unclear", message, tuple(sorted({host, earlier.host}))))


def _describe(code: str, message: str, earlier: Tenure, later: Tenure, findings: Findings) -> Violation:
    hosts = list({earlier.host, later.host})
    violation = findings.describe(code, message, [earlier.acts[0], later.acts[0]], hosts, later.begun)
    violation.leader, violation.numbers = later.host, {"token": _token(later)}
    return violation
