"""Verdicts that are made up, to show reports with exactly the violations that a test needs."""

from __future__ import annotations

from onethrone.checker.model.results import Result, ViolationRecord
from onethrone.checker.verdict import Verdict


def verdict_with(*violations: ViolationRecord, summary: str = "") -> Verdict:
    """A verdict with these violations; a valid one if there are none."""
    results = [
        Result(guarantee, False, [violation for violation in violations if violation.guarantee == guarantee])
        for guarantee in dict.fromkeys(violation.guarantee for violation in violations)
    ]
    return Verdict(not violations, summary or ("FAILED." if violations else "PASSED."), [], results, [], {}, {})
