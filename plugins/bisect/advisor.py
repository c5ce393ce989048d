"""Suggests `onethrone bisect` after a failed run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.advisors import Advisor
from onethrone.harness.report.wording import (
    NextStep,
)
from onethrone.harness.results.timeline.timeline import Timeline


class BisectAdvisor(Advisor):
    """Adds one command to a report's next steps."""

    def steps_on_other_releases(self, run: Path, verdict: Verdict, timeline: Timeline) -> Iterator[NextStep]:
        """Yields the command that searches all later releases for a fix."""
        versions = ("--versions", f"{timeline.version}..")
        yield NextStep.of("Find the release that fixes it", "bisect", str(run), *versions, *verdict.policy_options)
