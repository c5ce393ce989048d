"""Counts a campaign's warnings by code, and remembers the worst run of each code.

>>> small = WarningCount(1, "Lost 3 of 90 acknowledged writes.", "runs/r1/a", (3,), lost=3, acknowledged=90)
>>> large = WarningCount(1, "Lost 7 of 80 acknowledged writes.", "runs/r2/b", (7,), lost=7, acknowledged=80)
>>> (small + large).folder, (small + large).lost
('runs/r2/b', 10)
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.journal import Amount, RunsOfJob

LOST_WRITE = "lost-write"


class WarningCount(msgspec.Struct, frozen=True, omit_defaults=True):
    """The runs that had a warning with one code."""

    runs: RunsOfJob = 0
    worst: str = ""
    """The sentence about this warning in the worst run. Empty in the campaigns of earlier releases."""
    folder: str = ""
    """The worst run's folder, relative to the campaign."""
    extent: tuple[float, ...] = ()
    """How bad the worst run was (`ViolationType.extent`)."""
    lost: Amount = 0
    """For lost writes, their total over all these runs."""
    acknowledged: Amount = 0
    """For lost writes, the number of writes that these runs acknowledged."""

    def __add__(self, other: WarningCount) -> WarningCount:
        worse = max(self, other, key=lambda count: (bool(count.worst), count.extent))
        return msgspec.structs.replace(
            worse,
            runs=self.runs + other.runs,
            lost=self.lost + other.lost,
            acknowledged=self.acknowledged + other.acknowledged,
        )


def of_run(verdict: Verdict, folder: str) -> dict[str, WarningCount]:
    """Returns the warnings of the single run in `folder`, by code."""
    counts, findings = {}, verdict.findings
    for impact in verdict.warning_impact:
        worst, violation_type = findings[impact.violation - 1], catalog.violation_types().get(impact.code)
        extent = tuple(map(float, violation_type.extent(worst))) if violation_type else ()
        numbers = worst.numbers if impact.code == LOST_WRITE else {}
        lost = int(numbers.get("lost_in_all", numbers.get("lost", 0)))
        counts[impact.code] = WarningCount(1, impact.brief, folder, extent, lost, int(numbers.get("acknowledged", 0)))
    return counts


def add(total: dict[str, WarningCount], counts: Mapping[str, WarningCount]) -> None:
    """Adds `counts` to `total`, code by code."""
    for code, count in counts.items():
        total[code] = total[code] + count if code in total else count


def of_old_record(record: Mapping[str, Any]) -> dict[str, WarningCount]:
    """Returns the warnings of a run that release 0.5 counted, which had a separate counter for each type of harm."""
    old, counts = msgspec.convert(record, _OldCounters), {}
    for guarantee in old.unenforced | old.unclaimed:
        if declared := catalog.guarantees().get(next(iter(catalog.current_names([guarantee])), "")):
            counts[declared.violation_types[0].code] = WarningCount(1)
    if old.known_limits:
        counts["gray-outage"] = WarningCount(1)
    if old.limited.runs:
        counts["overlap"] = WarningCount(1, folder=old.limited.folder, extent=(old.limited.longest_s,))
    if cost := old.failover_cost:
        if cost.lost:
            counts[LOST_WRITE] = WarningCount(1, lost=cost.lost, acknowledged=cost.acknowledged)
        if cost.two_primaries_s:
            counts["two-primaries"] = WarningCount(1)
    return counts


class _OldCost(msgspec.Struct):
    """What release 0.5 recorded about a primary's failovers."""

    lost: Amount = 0
    acknowledged: Amount = 0
    two_primaries_s: float = 0.0


class _OldOverlaps(msgspec.Struct, frozen=True):
    """What release 0.5 recorded about overlaps that no lease can prevent."""

    runs: int = 0
    longest_s: float = 0.0
    folder: str = ""


class _OldCounters(msgspec.Struct):
    """The counters in the journal of release 0.5 that warnings have replaced."""

    failover_cost: _OldCost | None = None
    limited: _OldOverlaps = _OldOverlaps()
    known_limits: dict[str, int] = {}
    unenforced: dict[str, int] = {}
    unclaimed: dict[str, int] = {}
