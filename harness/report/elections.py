"""The elections of a run, and how long each left it without a leader: in all, and by kind of fault.

An election counts for each kind of fault that may have been in force while there was no leader, or else for "no fault".
The first election of a run does not count.  Neither does one whose winner was established before the old leader had
gone.  Durations are binned by their logarithm, so that 200 ms and 20 s fit into one chart.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from statistics import median
from typing import Any, NamedTuple

from onethrone.harness.common.timeline import InjectedFault, Leadership, Timeline
from onethrone.harness.report.formatting import visible

FAULTS_MAX = 12
"""Maximum number of faults that an election names."""
BINS = 60
NO_FAULT = "no fault"
ALL = "all"


class Election(NamedTuple):
    """A leadership, the time without a leader that it ended, and the faults in force in that time."""

    leadership: Leadership
    leaderless_ns: int
    faults: list[InjectedFault]


def elections_of(timeline: Timeline, outages: Sequence[tuple[int, int]]) -> list[Election]:
    """The elections in the timeline's group.  `outages` are its times without a leader, in order."""
    elections = []
    for leadership in timeline.leaderships_of(timeline.group):
        since = leadership.since
        count = bisect_right(outages, since, key=lambda outage: outage[0])
        if count and since <= outages[count - 1][1]:
            since = outages[count - 1][0]
        faults = timeline.faults_during(since, leadership.since)[:FAULTS_MAX]
        elections.append(Election(leadership, leadership.since - since, faults))
    return elections


def distribution(elections: Sequence[Election]) -> dict[str, Any]:
    """A histogram for each kind of fault, and the ticks of their common axis."""
    durations: dict[str, list[int]] = {}
    for election in elections[1:]:
        kinds = {visible(fault.kind) for fault in election.faults} or {NO_FAULT}
        for kind in (ALL, *kinds) if election.leaderless_ns else ():
            durations.setdefault(kind, []).append(election.leaderless_ns)
    if not durations:
        return {"rows": [], "ticks": [], "bins": BINS}
    low, high = _range(durations[ALL])
    rows: list[dict[str, Any]] = [
        {
            "kind": kind,
            "count": len(times),
            "min": min(times),
            "median": int(median(times)),
            "p90": _quantile(times, 0.9),
            "max": max(times),
            "bars": _bars(times, low, high),
            "median_at": round(100 * _share(int(median(times)), low, high), 2),
        }
        for kind, times in durations.items()
    ]
    rows.sort(key=lambda row: (row["kind"] != ALL, row["kind"] == NO_FAULT, -row["median"], row["kind"]))
    ticks = [10**n * step for n in range(6, 13) for step in (1, 2, 5)]
    labeled = [tick for tick in ticks if low <= tick <= high]
    if len(labeled) > 7:
        labeled = [tick for tick in labeled if str(tick)[0] == "1"]
    return {
        "rows": rows,
        "bins": BINS,
        "ticks": [{"ns": tick, "at": round(100 * _share(tick, low, high), 2)} for tick in labeled],
    }


def _range(times: Sequence[int]) -> tuple[int, int]:
    """From a little below the minimum to a little above the maximum, and at least a factor of four."""
    low, high = max(1, min(times)) / 1.25, max(times) * 1.25
    if high < 4 * low:
        middle = math.sqrt(low * high)
        low, high = middle / 2, middle * 2
    return max(1, int(low)), int(high)


def _share(ns: int, low: int, high: int) -> float:
    return min(1.0, max(0.0, math.log(max(1, ns) / low) / math.log(high / low)))


def _bars(times: Sequence[int], low: int, high: int) -> list[dict[str, float]]:
    counts = [0] * BINS
    for ns in times:
        counts[min(BINS - 1, int(_share(ns, low, high) * BINS))] += 1
    peak = max(counts)
    return [
        {"at": round(100 * n / BINS, 2), "count": count, "share": round(max(12.0, 100 * count / peak), 1)}
        for n, count in enumerate(counts)
        if count
    ]


def _quantile(times: Sequence[int], share: float) -> int:
    """The smallest of `times` that at least this share of them does not exceed."""
    return sorted(times)[max(0, math.ceil(share * len(times)) - 1)]
