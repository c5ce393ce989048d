"""A campaign's results: one pass over its journal, of which every output is a view.

    campaign.jsonl --> totals --> verdict --> failures      terminal, markdown, webhook, junit,
                   `-> counted --> outcomes                 summary_file, report, compare

    results = read(folder)
    print(results.verdict.sentence)

The journal is cheap to read.  The jobs' outcomes and the failing runs are not, so they are read when a view first asks
for them.  A view only words and arranges: it reads no journal, and counts no runs.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from onethrone.harness.campaign import failure_details, outcome_sum
from onethrone.harness.campaign import plan as plans
from onethrone.harness.campaign.failure_details import FailureDetails
from onethrone.harness.campaign.outcome_sum import OutcomeSum
from onethrone.harness.campaign.totals import CountedJob, Totals, read_totals
from onethrone.harness.campaign.verdict import CampaignVerdict, decide
from onethrone.harness.report.next_steps import KnownFinding


@dataclass
class CampaignResults:
    """Everything that is known about a campaign, which may still be running."""

    folder: Path
    plan: plans.CampaignPlan
    totals: Totals
    counted: list[CountedJob]
    """Every run and batch, the canary's included, in the order in which they were counted."""

    @cached_property
    def verdict(self) -> CampaignVerdict:
        return decide(self.plan, self.totals)

    @cached_property
    def outcomes(self) -> OutcomeSum:
        return outcome_sum.of(self.folder, self.counted)

    @cached_property
    def failures(self) -> list[FailureDetails]:
        """The details of each of the verdict's failures."""
        return failure_details.details(self.folder, self.totals, self.verdict)

    @cached_property
    def known_errors(self) -> dict[str, KnownFinding]:
        """By target: the known bug that its servers' errors resemble.  Only for targets that broke no promise."""
        targets = {each.target for each in self.verdict.systems if each.counts.with_errors and not each.counts.invalid}
        errors = self.outcomes.reported_errors.values() if targets else ()
        runs = {error.run: error.target for error in errors if error.target in targets}
        return failure_details.known_findings(self.folder, runs)

    @property
    def names(self) -> dict[str, str]:
        """What people call each target's system."""
        return {system.target: system.name for system in self.verdict.systems}


def read(folder: Path) -> CampaignResults:
    """Read the campaign in this folder.  Raises UsageError."""
    plan = plans.read(folder / plans.PLAN)
    counted: list[CountedJob] = []
    return CampaignResults(folder, plan, read_totals(folder, counted.append), counted)
