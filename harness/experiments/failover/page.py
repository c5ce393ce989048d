"""A measurement as a page: one file that needs nothing beside it, in the style of the reports of runs."""

from __future__ import annotations

import math
from typing import Any

from onethrone.harness.experiments.failover import report
from onethrone.harness.experiments.failover.metrics import Distribution, Failover, FailoverRow, Metric, sample
from onethrone.harness.report.document import Document
from onethrone.nemesis.faults import KINDS
from onethrone.nemesis.grudges import SHAPES

LOW_MS = 10.0
"""The left edge of the pictures, whose scale is logarithmic.  Shorter times stand there."""

_PAGE = Document(
    "onethrone.harness.experiments.failover", "page.html", "page.css", ms=report.duration, change=report.change
)


def render(found: Failover) -> str:
    """The page as text."""
    high = _right_edge(found)
    return _PAGE.render(
        {
            "found": found,
            "headline": report.headline(found),
            "systems": report.systems(found),
            "sections": [
                {
                    "fault": fault,
                    "about": _about(fault),
                    "rows": [_row(row, high) for row in found.rows if row.fault == fault],
                }
                for fault in found.faults
            ],
            "marks": [report.duration(LOW_MS * 10**n) for n in range(round(math.log10(high / LOW_MS)) + 1)],
        }
    )


def _right_edge(found: Failover) -> float:
    """The power of ten, in milliseconds, that is above every length."""
    spreads = [spread for row in found.rows for spread in (row.without_leader, row.without_writes) if spread]
    longest = max((spread.max_ms for spread in spreads), default=0.0)
    return max(1000.0, 10.0 ** math.ceil(math.log10(max(longest, 1.0))))


def _about(fault: str) -> str:
    """What the fault does, from the code that does it."""
    said = SHAPES[fault].__doc__ if fault in SHAPES else KINDS[fault].doc
    return (said or "").partition("\n")[0]


def _row(row: FailoverRow, high: float) -> dict[str, Any]:
    return {
        "system": row.system,
        "notes": report.notes(row),
        "quiet_ms": row.quiet_ms,
        "samples": [
            {
                "words": report.NAMES[figure],
                "spread": spread,
                "marks": [_place(ms, high) for ms in sample(row.rounds, figure)],
                "median": _place(spread.median_ms, high) if spread else None,
            }
            for figure, spread in _spreads(row)
        ],
    }


def _spreads(row: FailoverRow) -> list[tuple[Metric, Distribution | None]]:
    return [("without_leader", row.without_leader), ("without_writes", row.without_writes)]


def _place(ms: float, high: float) -> float:
    """Where a length stands in a picture: 0 is the left edge, 100 the right one."""
    return round(100 * math.log10(max(ms, LOW_MS) / LOW_MS) / math.log10(high / LOW_MS), 2)
