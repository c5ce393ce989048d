"""Short ways to state the outcome that a test expects."""

from __future__ import annotations

from pathlib import Path

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder
from tests.checker.referee.trial import referee_answers


def assert_outcome(builder: HistoryBuilder, folder: Path, expected: str) -> None:
    verdict = builder.check(folder)
    assert verdict.outcome == expected, verdict.summary
    allowed = referee_answers(folder / "history.jsonl")["outcome"]
    assert expected in allowed
    assert ("passed" in allowed) == (expected == "passed")


def outcome(verdict: Verdict) -> object:
    return [violation.code for violation in verdict.violations] or verdict.valid
