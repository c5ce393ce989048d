"""What the verdict says about the user's applications."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

import msgspec

from onethrone.checker.checks import VerdictPart
from onethrone.checker.model.results import LimitResult, Reason, Result
from onethrone.checker.model.schema import RunOp
from onethrone.checker.verdict import Verdict
from onethrone.plugins.applications.checker import downtime_text
from onethrone.plugins.applications.checker.downtime import ApplicationSummary
from onethrone.plugins.applications.checker.limits import LimitTable


class ApplicationVerdict(VerdictPart):
    """The key `applications` of `results.json`."""

    follows: ClassVar[str] = "policy_options"
    in_short_result: ClassVar[bool] = True

    applications: list[ApplicationSummary] = msgspec.field(default_factory=list)
    """The downtime, lost writes and duplicate writes of each of the user's applications."""
    untested_services: list[str] = msgspec.field(default_factory=list)
    """The other services that connected to the cluster, but that no client fault hit."""
    workers: list[str] = msgspec.field(default_factory=list)
    """The other services that are part of the applications."""

    def limits(self, run: RunOp, results: Sequence[Result], reasons: Sequence[Reason]) -> list[LimitResult]:
        """Returns the four limits of each application."""
        return [row for one in self.applications for row in LimitTable(one, run, results, reasons).rows()]

    def passed_headline(self, failovers: int) -> str:
        """Returns a headline about the applications, which matter more to their owner than the cluster does."""
        return downtime_text.passed_headline(self.applications, failovers)

    def describe(self, cluster: str) -> str:
        """Describes the downtime and the requests of each application."""
        return downtime_text.sentences(self.applications, cluster)


def summaries_of(verdict: Verdict) -> list[ApplicationSummary]:
    """Returns what happened to each of the user's applications. The list is empty if the run had none."""
    part = verdict.parts.get(ApplicationVerdict)
    return part.applications if part else []
