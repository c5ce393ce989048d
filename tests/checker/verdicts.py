"""Reading the violations in a verdict."""

from __future__ import annotations

from pathlib import Path

from onethrone.checker.results import ViolationRecord
from tests.checker.history_builder import HistoryBuilder


def violations(builder: HistoryBuilder, guarantee: str, folder: Path) -> list[ViolationRecord]:
    return [v for v in builder.check(folder).violations if v.guarantee == guarantee]
