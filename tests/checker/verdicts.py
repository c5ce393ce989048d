"""Reading the violations in a verdict."""

from __future__ import annotations

from pathlib import Path

from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder


def violations(builder: HistoryBuilder, guarantee: str, folder: Path) -> list[ViolationRecord]:
    return [v for v in builder.check(folder).violations if v.guarantee == guarantee]


def largest(verdict: Verdict, code: str, number: str) -> float:
    """Returns the largest value of one of the `numbers` of the findings with this code, or 0 if there are none."""
    return max((finding.numbers[number] for finding in verdict.findings if finding.code == code), default=0)
