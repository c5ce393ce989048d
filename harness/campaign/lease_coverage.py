"""What a run with a lease covered, in the fields of `harness.campaign.coverage`.

*   A fault's victims are *acting*, *waiting* or *in the store*.
*   An *election* is a takeover by another candidate.  It lasts from the fault that cost the old holder its lease to the
    first act of the new one, as in `failover`.  A takeover that no fault explains has no length.
*   `epochs` counts leaderships.  There are no abstract states, since a candidate reports only its acts.
"""

from __future__ import annotations

from onethrone.harness.campaign.coverage import LINKS, SUBSTITUTE, Coverage, count_in
from onethrone.harness.common.lease_leaderships import SILENCE_NS
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.report.changes.takeovers import takeovers_of
from onethrone.nemesis.targets import TARGETS


def of(timeline: Timeline) -> Coverage:
    """The coverage of a whole run."""
    covered = Coverage(epochs=len(timeline.lease_leaderships.all), lease=True)
    for fault in timeline.faults.values():
        if fault.outcome == "verified":
            target = fault.aimed_at or LINKS
            count_in(covered.faults, fault.kind, target if target in (*TARGETS, LINKS) else SUBSTITUTE)
            for host in fault.targets:
                count_in(covered.victims, fault.kind, _state(timeline, host, fault))
        elif fault.outcome != "armed":
            covered.refused[fault.kind] = covered.refused.get(fault.kind, 0) + 1
    for takeover in takeovers_of(timeline):
        if takeover.old_leader != takeover.new_leader and (cause := takeover.blame.disruption):
            covered.record_election(max(0, takeover.until - cause.since) / 1e6, cause.fault.kind, cause.since / 1e9)
    return covered


def _state(timeline: Timeline, host: str, fault: InjectedFault) -> str:
    if host not in timeline.candidates:
        return "in the store"
    spans = (span for leadership in timeline.lease_leaderships.of(host) for span in leadership.spans)
    return "acting" if any(span.since <= fault.since <= span.until + SILENCE_NS for span in spans) else "waiting"
