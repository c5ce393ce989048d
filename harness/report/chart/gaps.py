"""Turns the sums of the notable gaps into the bars that `static/gaps.js` draws and shades."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from onethrone.checker.model.gap_record import GapRecord
from onethrone.harness.report.formatting import US, visible


def gap_data(gaps: Iterable[GapRecord], on_timeline: Mapping[str, int]) -> list[dict[str, Any]]:
    """Returns a bar for each gap, with times in microseconds. `on_timeline` maps groups to their indexes.

    `gaps` must come worst first. They share one row, so a gap that overlaps a worse gap of its group is left out.
    """
    shown: list[GapRecord] = []
    for gap in gaps:
        if not any(gap.group == one.group and gap.since < one.until and one.since < gap.until for one in shown):
            shown.append(gap)
    return [
        {
            "a": gap.since // US,
            "b": gap.until // US,
            "g": None if gap.group is None else on_timeline.get(gap.group, -1),
            "text": visible(gap.describe()),
            "allowed": _shaded(gap, is_uncertainty=False),
            "uncertain": _shaded(gap, is_uncertainty=True),
        }
        for gap in shown
    ]


def _shaded(gap: GapRecord, is_uncertainty: bool) -> list[list[int]]:
    terms = [term for term in (*gap.deductions, *gap.extensions) if term.is_uncertainty == is_uncertainty]
    return [[since // US, until // US] for term in terms for since, until in term.spans]
