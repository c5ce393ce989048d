"""Builds the chart data for the HTML report on imported logs.

It replaces the checker's time breakdown, which needs known faults.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from onethrone.harness.report.columns import leader_row
from onethrone.harness.report.formatting import US
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.incidents.analysis.summary_file import Incident, Leader, LeaderGap
from onethrone.plugins.incidents.imported import Imported
from onethrone.plugins.incidents.report.view import IncidentView
from onethrone.plugins.incidents.report.wording import gap_length

OPS_MAX = 20_000
"""Maximum number of ops that the page is built from, in addition to the controller's ops and the evidence."""


def shown_ops(view: IncidentView, count: int) -> range:
    """Returns the range of op indexes to show: all `count` ops, or if too many, those around the main gap."""
    middle = next((line.op for line in view.explanation.lines if line.op is not None), 0)
    first = max(0, min(middle - OPS_MAX // 2, count - OPS_MAX))
    return range(first, first + OPS_MAX)


def run_data(view: IncidentView, imported: Imported, timeline: Timeline, is_truncated: bool) -> dict[str, Any]:
    """Returns the data that `static/incident.js` reads. `is_truncated` says that the timeline has only some of the ops.

    The whole history counts as observed, because an import has no setup or teardown.
    """
    hosts, end = timeline.transitions, timeline.now
    times = [state.time // US for lane in hosts.values() for state in lane[:1] + lane[-1:]]
    ends = [server.until if (server := imported.servers.get(host)) else None for host in hosts]
    log_ends = [None if until is None else until // US for until in ends]
    incident: dict[str, Any] = {
        "origin": view.clock.origin_ns // US,
        "hasDays": view.clock.has_days,
        "logEnds": log_ends,
    }
    incident["shown"] = [min(times), max(times)] if is_truncated and times else [0, end // US]
    return {"incident": incident, "observed": [0, end // US]}


def group_data(incident: Incident, group: str | None, hosts: Sequence[str]) -> dict[str, Any]:
    """Returns the chart data for one group's leaders and gaps, in the format of `drawing.group_data`."""
    leaders = [leader for leader in incident.leaders if leader.group == group and leader.host in hosts]
    end = incident.length_ns
    bars = [(own.epoch, hosts.index(own.host), own.since, end if own.until is None else own.until) for own in leaders]
    links: dict[str, Any] = {key: [] for key in ("atoms", "majority", "t", "a", "l", "rt", "rh", "ru")}
    gaps = [gap for gap in incident.gaps if gap.group == group]
    outages = [[gap.since // US, gap.until // US, gap_length(gap)] for gap in gaps if not gap.is_uncertain]
    unknown = [[_uncertain_since(gap) // US, gap.until // US, gap_length(gap)] for gap in gaps if gap.is_uncertain]
    others = (own for own in incident.leaders if own.group == group and own.host not in hosts)
    primaries = [span for own in others for span in _available_periods(own, gaps, end)]
    spans = {"outages": outages, "unknown": unknown, "primaries": primaries}
    return leader_row(bars, []) | spans | {"connectivity": links | {"until": 0}}


def _available_periods(leader: Leader, gaps: Sequence[LeaderGap], end: int) -> list[tuple[int, int, str]]:
    """Returns the periods in which a leader was available, as (start, end, host) with times in microseconds."""
    until = end if leader.until is None else leader.until
    pauses = [time for gap in gaps if leader.since <= gap.since < until for time in (gap.since, gap.until)]
    times = [time // US for time in (leader.since, *pauses, until)]
    return [(since, until, leader.host) for since, until in zip(times[::2], times[1::2], strict=True)]


def _uncertain_since(gap: LeaderGap) -> int:
    """Returns where the chart starts an uncertain gap: at the last sign of life if the loss was unseen."""
    return gap.last_seen if gap.began_unseen and gap.last_seen is not None else gap.since
