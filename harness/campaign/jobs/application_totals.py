"""Sums up what happened to one of the user's applications in many runs."""

from __future__ import annotations

import msgspec

from onethrone.checker.model.results import format_duration, seconds
from onethrone.checker.text.plural import plural
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob
from onethrone.plugins.applications.checker import downtime_text
from onethrone.plugins.applications.checker.downtime import ApplicationSummary


class ApplicationTotals(msgspec.Struct, frozen=True):
    """The worst downtime of an application, and its lost and duplicated writes, in any number of runs."""

    runs: RunsOfJob = 0
    failover_downtime_s: Measure = 0.0
    """The longest outage during a failover."""
    downtime_s: Measure = 0.0
    """The longest outage of any kind."""
    counted_runs: RunsOfJob = 0
    """The number of runs that counted lost and duplicated writes."""
    lost: Amount = 0
    duplicated: Amount = 0

    @classmethod
    def of(cls, application: ApplicationSummary) -> ApplicationTotals:
        """Returns an application's longest downtimes, and its lost and duplicated writes, in a single run."""
        lengths_s = {outage: seconds(outage.until - outage.since) for outage in application.outages}
        return cls(
            runs=1,
            failover_downtime_s=max((time_s for outage, time_s in lengths_s.items() if outage.is_failover), default=0),
            downtime_s=max(lengths_s.values(), default=0),
            counted_runs=0 if application.lost is None else 1,
            lost=application.lost or 0,
            duplicated=application.duplicated or 0,
        )

    def __add__(self, other: ApplicationTotals) -> ApplicationTotals:
        """Returns the totals of the runs of both."""
        return ApplicationTotals(
            self.runs + other.runs,
            max(self.failover_downtime_s, other.failover_downtime_s),
            max(self.downtime_s, other.downtime_s),
            self.counted_runs + other.counted_runs,
            self.lost + other.lost,
            self.duplicated + other.duplicated,
        )

    def describe(self, name: str) -> str:
        """Returns a clause on the application with this name.

        >>> ApplicationTotals(3, 21.0, 21.0, 3, 0, 2).describe("api")
        'api was down for 21.0 s in the worst failover; 0 acknowledged writes lost, 2 duplicated in 3 runs'
        """
        times = []
        if self.failover_downtime_s:
            times.append(f"{format_duration(self.failover_downtime_s)} in the worst failover")
        if self.downtime_s > self.failover_downtime_s:
            times.append(f"{format_duration(self.downtime_s)} without a failover")
        writes = downtime_text.describe_writes(None, None)
        if self.counted_runs:
            counted = plural(self.counted_runs, "run")
            writes = f"{downtime_text.describe_writes(self.lost, self.duplicated)} in {counted}"
        return f"{name} was down for {' and '.join(times) or downtime_text.NO_OUTAGE}; {writes}"
