"""Counts the failovers of a lease test for a campaign.

Where candidates compete for a lease, an election is a failover to another candidate. It lasts from the fault that cost
the old holder its lease until the new holder first works as leader, as in `onethrone failover`. So a failover that no
fault explains has no duration.
"""

from __future__ import annotations

from collections.abc import Iterator
from types import MappingProxyType

from onethrone.harness.campaign.jobs.extension import ElectionCounting, TimedFailover
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.nemesis import pairs
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE
from onethrone.plugins.leases.report.failovers import lease_failovers_of
from onethrone.plugins.leases.tracker import leaderships_in


class LeaseCounting(ElectionCounting):
    """Times the candidates' failovers instead of the lock service's elections."""

    kind = THROUGH_LEASE
    timing = (
        "A failover is timed from the fault that made the leader lose its lease until another candidate starts working "
        "as leader."
    )
    role_names = MappingProxyType(
        {pairs.LEADER: "lease holder", pairs.FOLLOWER: "waiting candidate", pairs.COORDINATORS: "lock service"}
    )
    target_names = MappingProxyType({"working": "candidate working as leader", "waiting": "waiting candidate"})

    def leaderships(self, timeline: Timeline) -> int:
        return leaderships_in(timeline).count

    def failovers(self, timeline: Timeline) -> Iterator[TimedFailover]:
        for failover in lease_failovers_of(timeline):
            if failover.old_leader != failover.new_leader and (cause := failover.blame.disruption):
                yield TimedFailover(max(0, failover.until - cause.since) / 1e6, cause.fault.type, cause.since / 1e9)
