"""Counts a campaign's warnings by code, and remembers the worst run of each code.

>>> small = WarningCount(1, "Lost 3 of 90 acknowledged writes.", "runs/r1/a", (3,), lost=3, acknowledged=90)
>>> large = WarningCount(1, "Lost 7 of 80 acknowledged writes.", "runs/r2/b", (7,), lost=7, acknowledged=80)
>>> (small + large).folder, (small + large).lost
('runs/r2/b', 10)
"""

from __future__ import annotations

import msgspec

from onethrone.checker import catalog
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.journal import Amount, RunsOfJob

LOST_WRITE = "lost-write"


class WarningCount(msgspec.Struct, frozen=True, omit_defaults=True):
    """The runs that had a warning with one code."""

    runs: RunsOfJob = 0
    worst: str = ""
    """The sentence about this warning in the worst run."""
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
