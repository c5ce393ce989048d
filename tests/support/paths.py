"""Where the repository and the shared test data are."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = ROOT / "tests"
HISTORIES = TESTS / "histories"
SCHEDULES = TESTS / "schedules"
RECORDED = ROOT / "tests" / "findings" / "recorded"
"""Histories of real systems that show the bugs of docs/findings.md."""
