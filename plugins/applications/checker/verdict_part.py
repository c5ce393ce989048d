"""What the verdict says about the user's applications."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from onethrone.checker.checks import VerdictPart
from onethrone.checker.verdict import Verdict
from onethrone.plugins.applications.checker import downtime_text
from onethrone.plugins.applications.checker.downtime import ApplicationSummary


class ApplicationVerdict(VerdictPart):
    """The key `applications` of `results.json`."""

    follows: ClassVar[str] = "policy_options"
    has_own_subject: ClassVar[bool] = True

    applications: list[ApplicationSummary] = msgspec.field(default_factory=list)
    """The downtime, lost writes and duplicate writes of each of the user's applications."""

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
