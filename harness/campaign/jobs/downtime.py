"""Sums up, over many runs, the downtime of a service that uses the cluster. A plug-in measures it in each run."""

from __future__ import annotations

import msgspec

from onethrone.checker.model.results import format_duration
from onethrone.checker.text.plural import plural
from onethrone.harness.campaign.journal import Amount, Measure, RunsOfJob


class DowntimeTotals(msgspec.Struct, frozen=True):
    """The worst downtime of a service, and its lost and duplicated writes, in any number of runs."""

    runs: RunsOfJob = 0
    failover_downtime_s: Measure = 0.0
    """The longest outage during a failover."""
    downtime_s: Measure = 0.0
    """The longest outage of any kind. An outage lasts at least a second."""
    counted_runs: RunsOfJob = 0
    """The number of runs that counted lost and duplicated writes."""
    lost: Amount = 0
    duplicated: Amount | None = 0
    """None if no run found any, and some run that counted its lost writes could not look for them."""

    def __add__(self, other: DowntimeTotals) -> DowntimeTotals:
        """Returns the totals of the runs of both."""
        counts = self.duplicated, other.duplicated
        return DowntimeTotals(
            self.runs + other.runs,
            max(self.failover_downtime_s, other.failover_downtime_s),
            max(self.downtime_s, other.downtime_s),
            self.counted_runs + other.counted_runs,
            self.lost + other.lost,
            None if None in counts and not any(counts) else sum(filter(None, counts)),
        )

    def describe(self, name: str) -> str:
        """Returns a clause on the service with this name.

        >>> DowntimeTotals(3, 21.0, 21.0, 3, 0, 2).describe("api")
        'api was down for 21.0 s in the worst failover; 0 acknowledged writes lost, 2 duplicated in 3 runs'
        """
        times = []
        if self.failover_downtime_s:
            times.append(f"{format_duration(self.failover_downtime_s)} in the worst failover")
        if self.downtime_s > self.failover_downtime_s:
            times.append(f"{format_duration(self.downtime_s)} without a failover")
        writes = "lost and duplicate writes were not counted"
        if self.counted_runs:
            counted = plural(self.counted_runs, "run")
            writes = f"{plural(self.lost, 'acknowledged write')} lost"
            if self.duplicated is None:
                writes += f" in {counted}; duplicates were not counted"
            else:
                writes += f", {self.duplicated:,} duplicated in {counted}"
        return f"{name} was down for {' and '.join(times) or 'under 1 s'}; {writes}"
