"""A small passing history for tests to corrupt."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import HistoryBuilder


def led(**run: Any) -> HistoryBuilder:
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    return builder
