"""An answer is the set of outcomes that the page allows.  It is *exact* if that is only one."""

from __future__ import annotations

from collections.abc import Iterable

OUTCOMES = VALID, UNKNOWN, INVALID = "valid", "unknown", "invalid"
Answer = frozenset[str]
HELD, IN_DOUBT, BROKEN = frozenset([VALID]), frozenset([UNKNOWN]), frozenset([INVALID])
NOT_BROKEN, NOT_HELD, OPEN = HELD | IN_DOUBT, IN_DOUBT | BROKEN, frozenset(OUTCOMES)


def doubted(answer: Answer) -> Answer:
    """What is unknown never accuses."""
    return answer - BROKEN | IN_DOUBT if answer & BROKEN else answer


def worst(findings: Iterable[Answer]) -> Answer:
    """Invalid beats unknown, and unknown beats valid, whichever outcome each finding has."""
    answer = HELD
    for finding in findings:
        answer = frozenset(max(one, other, key=OUTCOMES.index) for one in answer for other in finding)
    return answer
