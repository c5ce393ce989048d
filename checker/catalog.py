"""The names of the promises: safety first, then liveness, then what is only reported.

Results and summaries keep this order.  A promise that was renamed or split keeps its old name in `RENAMED`: histories,
case files, emitted tests and command lines of earlier versions go on to use it, and `current` says what it means now.

    >>> current(["best-history", "evidence"])
    ('leader-history', 'durability', 'evidence')
    >>> "best-history" in PromiseNames(["durability"])
    True
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple

SAFETY = ("unique-leader", "epochs", "votes", "stored", "leader-history", "durability", "evidence")
"""Broken by what was reported: nothing that comes later can mend it."""

LIVENESS = ("convergence", "stepping-down")
"""Broken by what did not happen within a bound."""

MEASURED_ONLY = ("partial-connectivity",)
"""Measured and never judged."""

PROMISE_NAMES = SAFETY + LIVENESS + MEASURED_ONLY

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
    "no-quorum": ViolationType("evidence", "high", "a leader's votes or acknowledgements were no quorum"),
    "no-evidence": ViolationType("evidence", "high", "a leader never showed its votes or acknowledgements"),
    "no-leader": ViolationType("convergence", "medium", "a healthy majority had no common leader"),
    "stale-leader": ViolationType("stepping-down", "medium", "a leader without a quorum did not step down"),
}
"""The stable code of each type of violation.  Programs group and compare failures by it, never by a message."""

RENAMED = {"best-history": ("leader-history", "durability")}
"""A name of an earlier version -> the promises that it stands for."""


def current_names(names: Iterable[str]) -> tuple[str, ...]:
    """The same promises by their names of today, each once; an unknown name stays as it is."""
    return tuple(dict.fromkeys(new for name in names for new in RENAMED.get(name, (name,))))


def rank(name: str) -> int:
    """0 of a promise about safety, 1 of one about liveness, 2 of any other: in this order people are shown them."""
    return 0 if name in SAFETY else 1 if name in LIVENESS else 2


def legacy_name(name: str) -> str:
    """The oldest name that stands for this promise: of use where a key of an earlier version has to stay the same."""
    return next((old for old, new in RENAMED.items() if name in new), name)


class PromiseNames(list[str]):
    """Names of today.  An old name is `in` them if any promise that it stands for is."""

    def __contains__(self, name: object) -> bool:
        return any(list.__contains__(self, new) for new in RENAMED.get(str(name), (name,)))
