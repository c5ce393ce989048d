"""An answer is the set of outcomes that the page allows.  It is *exact* if that is only one."""

from __future__ import annotations

from collections.abc import Iterable

OUTCOMES = PASSED, INCONCLUSIVE, FAILED = "passed", "inconclusive", "failed"
ACCEPTED, WARNINGS = "accepted", "warnings"
LEVELS = (PASSED, ACCEPTED, WARNINGS, INCONCLUSIVE, FAILED)
Answer = frozenset[str]
HELD, UNCERTAIN, VIOLATED = frozenset([PASSED]), frozenset([INCONCLUSIVE]), frozenset([FAILED])
NOT_VIOLATED, NOT_HELD, OPEN = HELD | UNCERTAIN, UNCERTAIN | VIOLATED, frozenset(OUTCOMES)


def with_uncertainty(answer: Answer) -> Answer:
    """Missing information never fails a run."""
    return answer - VIOLATED | UNCERTAIN if answer & VIOLATED else answer


def worst(findings: Iterable[Answer]) -> Answer:
    """The worst of the `LEVELS` decides, whichever outcome each finding has."""
    answer = HELD
    for finding in findings:
        answer = frozenset(max(one, other, key=LEVELS.index) for one in answer for other in finding)
    return answer
