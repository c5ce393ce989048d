"""The names of the promises and the codes of their violations (docs/history.md, "What must hold").

Results and summaries list safety first, then liveness, then what is only measured.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple

from onethrone.checker.election_kinds import THROUGH_LEASE, ElectionKind

SAFETY = (
    "unique-leader",
    "epochs",
    "votes",
    "stored",
    "leader-history",
    "durability",
    "linearizable-reads",
    "evidence",
)
"""Promises that a report can break.  Nothing that happens later repairs them."""

LIVENESS = ("convergence", "stepping-down")
"""Promises that break when something does not happen within a bound."""

MEASURED_ONLY = ("partial-connectivity",)
"""Measured and never judged."""

OPT_IN = ("linearizable-reads", "lease-expiry")
"""Judged only for a system that claims them.  Every other promise is judged unless the system disclaims it."""

PROMISE_NAMES = SAFETY + LIVENESS + MEASURED_ONLY
"""The promises of a run without a lease, in the order of the results."""

LEASE_SAFETY = ("mutual-exclusion", "fencing-tokens", "lease-expiry")
LEASE_LIVENESS = ("takeover",)
LEASE_PROMISES = LEASE_SAFETY + LEASE_LIVENESS
"""The promises of a run with a lease, which has no others (docs/history.md, "Leases")."""

ALL_PROMISES = PROMISE_NAMES + LEASE_PROMISES

Severity = Literal["critical", "high", "medium"]
"""Critical: wrong data, or two leaders.  High: a broken rule that makes those possible.  Medium: a missed bound."""


class ViolationType(NamedTuple):
    """One way in which a promise can break."""

    promise: str
    severity: Severity
    title: str


CODES = {
    "two-leaders": ViolationType("unique-leader", "critical", "two leaders shared an epoch"),
    "epoch-reused": ViolationType("unique-leader", "high", "a leader was established twice in one epoch"),
    "epoch-decreased": ViolationType("epochs", "high", "a server's epoch decreased"),
    "epoch-not-accepted": ViolationType("epochs", "high", "a server's current epoch exceeded its accepted epoch"),
    "double-vote": ViolationType("votes", "high", "a server voted for two leaders in one epoch"),
    "vote-forgotten": ViolationType("votes", "high", "a server forgot its vote"),
    "epoch-not-stored": ViolationType("stored", "high", "a server reported an epoch that was not on its disk"),
    "vote-not-stored": ViolationType("stored", "high", "a server reported a vote that was not on its disk"),
    "leader-behind": ViolationType("leader-history", "high", "a leader's history was behind its quorum's"),
    "lost-write": ViolationType("durability", "critical", "committed values were lost"),
    "aborted-read": ViolationType("durability", "critical", "a read returned a value whose write had failed"),
    "garbage-read": ViolationType("durability", "critical", "a read returned a value that nobody wrote"),
    "stale-read": ViolationType("linearizable-reads", "critical", "a read missed a committed value"),
    "no-quorum": ViolationType("evidence", "high", "a leader's votes or acknowledgements were no quorum"),
    "no-evidence": ViolationType("evidence", "high", "a leader never showed its votes or acknowledgements"),
    "no-leader": ViolationType("convergence", "medium", "a healthy majority had no common leader"),
    "stale-leader": ViolationType("stepping-down", "medium", "a leader without a quorum did not step down"),
    "overlap": ViolationType("mutual-exclusion", "critical", "two candidates acted at once"),
    "token-reused": ViolationType("fencing-tokens", "high", "two candidates had the same fencing token"),
    "token-decreased": ViolationType("fencing-tokens", "high", "a new leader had a lower fencing token"),
    "acted-after-expiry": ViolationType("lease-expiry", "high", "a candidate acted after its lease had expired"),
    "no-takeover": ViolationType("takeover", "medium", "no candidate took over in time"),
}
"""The stable code of each type of violation.  Programs group and compare failures by it, never by a message."""

DATA_FAULT = "data-fault"
"""The `excuse` of the damage that a fault did to a server's data, and the code of the reason that it may leave."""

REFUSED_DATA, NOT_REJOINED = "refused-data", "not-rejoined"
"""The codes that only such damage has.  Its other codes are those of `CODES`."""

RENAMED = {"best-history": ("leader-history", "durability")}
"""Names in the histories and run folders of version 0.1, and the promises that each stands for."""


def promises_of(election: ElectionKind) -> tuple[str, ...]:
    """Returns the promises of a kind of election, in the order of the results."""
    return LEASE_PROMISES if election == THROUGH_LEASE else PROMISE_NAMES


def current_names(names: Iterable[str]) -> tuple[str, ...]:
    """Translates promise names from an older file.  Duplicates are dropped, and unknown names are kept.

    >>> current_names(["best-history", "evidence"])
    ('leader-history', 'durability', 'evidence')
    """
    return tuple(dict.fromkeys(new for name in names for new in RENAMED.get(name, (name,))))


def rank(name: str) -> int:
    """Returns a sort key for a promise name: 0 for safety, 1 for liveness, 2 for any other."""
    return 0 if name in SAFETY + LEASE_SAFETY else 1 if name in LIVENESS + LEASE_LIVENESS else 2


def legacy_name(name: str) -> str:
    """Returns the promise's name in version 0.1, for keys that must match those in older campaign folders."""
    return next((old for old, new in RENAMED.items() if name in new), name)
