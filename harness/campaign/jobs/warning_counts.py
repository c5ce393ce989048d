"""Counts a campaign's warnings by code, and remembers the worst run of each code.

>>> small = WarningCount(1, "Lost 3 of 90 acknowledged writes.", "runs/r1/a", (3,), lost=3, acknowledged=90)
>>> large = WarningCount(1, "Lost 7 of 80 acknowledged writes.", "runs/r2/b", (7,), lost=7, acknowledged=80)
>>> (small + large).folder, (small + large).lost
('runs/r2/b', 10)
"""

from __future__ import annotations

import msgspec

from onethrone.checker import catalog
from onethrone.checker.model.ledger import LOST_WRITE
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import attribute, name_cluster
from onethrone.harness.campaign.journal import Amount, RunsOfJob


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
    causes: tuple[str, ...] = ()
    """The `ViolationRecord.causes` of all these warnings."""
    guarantee: str = ""
    """The guarantee that `worst` begins with."""
    is_environment: bool = False
    """Whether these warnings are only about the cluster, in runs that test something else."""

    @property
    def badness(self) -> tuple[bool, bool, tuple[float, ...]]:
        """A key that is greater for the count whose worst run matters more."""
        return bool(self.worst), not self.is_environment, self.extent

    def __add__(self, other: WarningCount) -> WarningCount:
        worse = other if other.badness > self.badness else self
        # The writes of a subject and those of our own clients must not add up to one number.
        alike = [count for count in (self, other) if count.is_environment == worse.is_environment]
        return msgspec.structs.replace(
            worse,
            runs=sum(count.runs for count in alike),
            lost=sum(count.lost for count in alike),
            acknowledged=sum(count.acknowledged for count in alike),
            causes=tuple(sorted({*self.causes, *other.causes})),
        )


def of_run(verdict: Verdict, folder: str) -> dict[str, WarningCount]:
    """Returns the warnings of the single run in `folder`, by code."""
    return {impact.code: _of_code(verdict, impact.code, folder) for impact in verdict.warning_impact}


def _of_code(verdict: Verdict, code: str, folder: str) -> WarningCount:
    """Sums up one run's warnings with this code, which may belong to several guarantees."""
    first, *others = (impact for impact in verdict.warning_impact if impact.code == code)
    others = [other for other in others if other.is_environment == first.is_environment]
    with_code = [warning for warning in verdict.warnings if warning.code == code]
    warnings = [warning for warning in with_code if warning.is_environment == first.is_environment]
    sentences = [name_cluster(other.brief, code, verdict.cluster_under_test, other.guarantee) for other in others]
    violation_type = catalog.type_of(first.guarantee, code)
    writes = list(filter(None, map(verdict.writes_of, warnings))) if code == LOST_WRITE else []
    return WarningCount(
        runs=1,
        worst=" ".join([attribute(first).brief, *sentences]),
        folder=folder,
        extent=tuple(map(float, violation_type.extent(warnings[0]))) if violation_type else (),
        lost=sum(counts.lost for counts in writes),
        acknowledged=sum(counts.acknowledged for counts in writes),
        causes=tuple(sorted({cause for warning in with_code for cause in warning.causes})),
        guarantee=first.guarantee,
        is_environment=first.is_environment,
    )
