"""Gives a campaign the downtime of the user's applications in each run."""

from __future__ import annotations

from onethrone.checker.model.results import seconds
from onethrone.checker.verdict import Verdict
from onethrone.harness.campaign.jobs.downtime import DowntimeTotals
from onethrone.plugins.applications.checker.downtime import ApplicationSummary
from onethrone.plugins.applications.checker.downtime_text import blocked_ns
from onethrone.plugins.applications.checker.verdict_part import summaries_of


def downtimes(verdict: Verdict) -> dict[str, DowntimeTotals]:
    """Returns the downtime of each application, by name."""
    return {application.name: totals_of(application) for application in summaries_of(verdict)}


def totals_of(application: ApplicationSummary) -> DowntimeTotals:
    """Returns an application's longest downtimes, and its lost and duplicated writes, in a single run."""
    lengths_s = {outage: seconds(outage.until - outage.since - blocked_ns(outage)) for outage in application.outages}
    return DowntimeTotals(
        runs=1,
        failover_downtime_s=max(
            (time_s for outage, time_s in lengths_s.items() if outage.is_failover or outage.is_planned), default=0
        ),
        downtime_s=max(lengths_s.values(), default=0),
        counted_runs=0 if application.lost is None else 1,
        lost=(application.lost or 0) + application.never_arrived,
        duplicated=(application.duplicated or 0) if application.lost is None else application.duplicated,
    )
