"""Finds the periods of a run in which a leader had to be replaced, so that their logs can be compared.

    n1      leads . . . . . . . . . . . |
    fault                   | n1 is isolated . . . . . . . |
    n2                                        | leads . . . . . .
                            |--- failover ----|

A failover begins with the fault that hit the leader. Without such a fault, it begins when the leadership ends.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.harness.report.server_logs.log_times import Span
from onethrone.harness.results.timeline.contenders import LeaderPeriod
from onethrone.harness.results.timeline.timeline import InjectedFault, Timeline

SLACK_NS = 1_000_000_000
"""How far apart an event and the log line or report about it may be."""
FAILOVERS_MAX = 30
"""Maximum number of one run's failovers that are used."""


class FailoverPeriod(NamedTuple):
    """A period in which a leader had to be replaced, in nanoseconds since the run began."""

    old_leader: str
    fault_type: str | None
    since: int
    until: int


def completed(timeline: Timeline) -> list[FailoverPeriod]:
    """Returns the first failovers that ended with another host as the leader."""
    pairs = [(old, new) for old, new in pairwise(_leaderships(timeline)) if old.host != new.host]
    periods = (_period(timeline, old, new.since) for old, new in pairs[:FAILOVERS_MAX])
    return [period for period in periods if period.until < timeline.shutdown]


def attempted(timeline: Timeline, span: Span) -> FailoverPeriod | None:
    """Returns the failover that was due during a failure, or None if the leader stayed and no fault hit it.

    The result ends with the failure, but may begin before or after its start.
    """
    since, until = span
    earlier = [leadership for leadership in _leaderships(timeline) if leadership.since <= since]
    if not earlier:
        return None
    period = _period(timeline, earlier[-1], until)
    return period if period.since < min(until, timeline.shutdown) else None


def longest_uptime_ns(timeline: Timeline, host: str, period: FailoverPeriod) -> int:
    """Returns the longest time in a period for which nothing on the host was stopped or paused."""
    states = timeline.lanes.get(host, [])
    times = [*(state.time for state in states), FOREVER]
    stops = [span for state, span in zip(states, pairwise(times), strict=True) if state.role == "down"]
    if host in timeline.lanes:
        stops.append((0, times[0]))
    stops += [
        (fault.since, timeline.until(fault))
        for fault in timeline.faults.values()
        if fault.happened and any(host in fault.affected(effect) for effect in ("down", "paused", "program"))
    ]
    return max((until - since for since, until in Intervals(stops).gaps(period.since, period.until)), default=0)


def _leaderships(timeline: Timeline) -> Sequence[LeaderPeriod]:
    """Returns the leaderships in time order. There are none with many groups, whose failovers mix in one log."""
    kept: list[LeaderPeriod] = []
    for leadership in timeline.contenders.periods() or timeline.leaderships_of(None):
        # A former leader may come back, and believe for a while that it still leads. It replaces nobody.
        is_outlasted = kept and (kept[-1].until or FOREVER) >= (leadership.until or FOREVER)
        if not is_outlasted or _period(timeline, kept[-1], leadership.since).fault_type is not None:
            kept.append(leadership)
    return kept


def _period(timeline: Timeline, old: LeaderPeriod, until: int) -> FailoverPeriod:
    """Returns the period from the beginning of a leader's trouble to `until`."""
    end = until if old.until is None else min(old.until, until)
    faults = (
        fault
        for fault in timeline.faults.values()
        if old.since <= fault.since <= min(until, end + SLACK_NS)
        and timeline.until(fault) >= end - SLACK_NS
        and _hits(fault, old.host)
    )
    fault = max(faults, key=lambda fault: fault.since, default=None)
    if fault is None:
        return FailoverPeriod(old.host, None, end, until)
    return FailoverPeriod(old.host, fault.type, min(end, fault.since), until)


def _hits(fault: InjectedFault, host: str) -> bool:
    """Returns True if a fault is aimed at the host. A partition is aimed at the hosts that lose the most peers."""
    if not fault.counts:
        return False
    if fault.links:
        return len(fault.links.get(host, ())) == max(map(len, fault.links.values()))
    return host in fault.targets
