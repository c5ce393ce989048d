"""What the page of imported logs draws in place of the checker's account of time, which needs known faults."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.imported import Imported
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.changes.incident_file import Gap, Incident, Leader
from onethrone.harness.report.formatting import US
from onethrone.harness.report.incident.incident_view import IncidentView
from onethrone.harness.report.incident.incident_words import gap_length
from onethrone.harness.report.timeline.drawing import leader_row

OPS_MAX = 20_000
"""Maximum number of ops that the page is made from, besides the first and those of proofs."""


def shown_ops(view: IncidentView, count: int) -> range:
    """The indexes of the ops that the page is made from: all `count`, or those around its story."""
    middle = next((line.op for line in view.explanation.lines if line.op is not None), 0)
    first = max(0, min(middle - OPS_MAX // 2, count - OPS_MAX))
    return range(first, first + OPS_MAX)


def within(ops: Iterable[Op], indexes: range, proofs: set[int]) -> Iterator[Op]:
    """The ops with these indexes, the proofs, and the controller's."""
    return (op for op in ops if op.index in indexes or op.index in proofs or op.process == "controller")


def run_data(view: IncidentView, imported: Imported, timeline: Timeline, is_cut: bool) -> dict[str, Any]:
    """What `static/incident.js` reads.  No time is the harness's own.  `is_cut`: the timeline lacks ops."""
    hosts, end = timeline.transitions, timeline.now
    times = [state.time // US for lane in hosts.values() for state in lane[:1] + lane[-1:]]
    ends = [server.until if (server := imported.servers.get(host)) else None for host in hosts]
    log_ends = [None if until is None else until // US for until in ends]
    incident: dict[str, Any] = {
        "origin": view.clock.origin_ns // US,
        "hasDays": view.clock.has_days,
        "logEnds": log_ends,
    }
    incident["shown"] = [min(times), max(times)] if is_cut and times else [0, end // US]
    return {"incident": incident, "observed": [0, end // US]}


def group_data(incident: Incident, group: str | None, hosts: Sequence[str]) -> dict[str, Any]:
    """The leaders and the gaps of one group, as `drawing.group_data` has them."""
    leaders = [leader for leader in incident.leaders if leader.group == group and leader.host in hosts]
    end = incident.length_ns
    bars = [(own.epoch, hosts.index(own.host), own.since, end if own.until is None else own.until) for own in leaders]
    links: dict[str, Any] = {key: [] for key in ("atoms", "majority", "t", "a", "l", "rt", "rh", "ru")}
    gaps = [gap for gap in incident.gaps if gap.group == group]
    outages = [[gap.since // US, gap.until // US, gap_length(gap)] for gap in gaps if not gap.is_uncertain]
    unknown = [[_uncertain_since(gap) // US, gap.until // US, gap_length(gap)] for gap in gaps if gap.is_uncertain]
    others = (own for own in incident.leaders if own.group == group and own.host not in hosts)
    primaries = [span for own in others for span in _at_work(own, gaps, end)]
    spans = {"outages": outages, "unknown": unknown, "primaries": primaries}
    return leader_row(bars, []) | spans | {"connectivity": links | {"until": 0}}


def _at_work(leader: Leader, gaps: Sequence[Gap], end: int) -> list[tuple[int, int, str]]:
    """A leader's time, without the gaps from which it came back."""
    until = end if leader.until is None else leader.until
    pauses = [time for gap in gaps if leader.since <= gap.since < until for time in (gap.since, gap.until)]
    times = [time // US for time in (leader.since, *pauses, until)]
    return [(since, until, leader.host) for since, until in zip(times[::2], times[1::2], strict=True)]


def _uncertain_since(gap: Gap) -> int:
    return gap.last_seen if gap.began_unseen and gap.last_seen is not None else gap.since
