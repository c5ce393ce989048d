"""What the page's script draws on the timeline (`static/run.js` reads it).

Times are whole microseconds, a host is the number of its lane, and a group is its place in the page's list of groups.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, get_args

import msgspec

from onethrone.checker.schema import Role
from onethrone.checker.vocabulary import Vocabulary
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.faults import fault_data
from onethrone.harness.report.formatting import US, compact, truncate, visible
from onethrone.harness.report.members import roster_data
from onethrone.harness.report.timeline.lanes import Lanes
from onethrone.harness.report.violations import ViolationRow, violation_data

NOTE_MAX = 300
"""Maximum length of a note on the page."""

Row = dict[str, Any]


def observed(timeline: Timeline) -> tuple[int, int]:
    """From the first start of a server until the run shuts the servers down.  The rest is the harness's own time."""
    lanes = [transitions for transitions in timeline.transitions.values() if transitions]
    end = next((phase.time for phase in timeline.phases if phase.phase == "end"), timeline.now)
    stops = [lane[-1].time for lane in lanes if lane[-1].role == "down" and lane[-1].time >= end]
    return min((lane[0].time for lane in lanes), default=0), min(stops, default=timeline.now)


def run_data(
    timeline: Timeline,
    lanes: Lanes,
    opening: Explanation,
    violations: Sequence[ViolationRow],
    on_timeline: Mapping[str, int],
) -> Row:
    """What all groups share.  `on_timeline` has the groups that the page can show; any other is group -1."""
    lane_of = {host: lane for lane, host in enumerate(timeline.lanes)}
    groups = [None if row.violation.group is None else on_timeline.get(row.violation.group, -1) for row in violations]
    blamed = {line.fault for line in opening.lines}
    notes = [{"t": note.time // US, "text": truncate(visible(note.text), NOTE_MAX)} for note in timeline.notes]
    return {
        "end": timeline.now // US,
        "observed": [time // US for time in observed(timeline)],
        "focus": opening.focus and [time // US for time in opening.focus],
        "wholeExplanation": [
            {"n": n, "t": line.time // US, "h": lane_of.get(line.host or ""), "text": line.text}
            for n, line in enumerate(opening.lines, 1)
        ],
        "explanationGroup": next(iter(groups), None) or 0,
        "words": _words(timeline.words),
        "texts": lanes.texts.texts,
        "evidence": lanes.evidence.texts,
        "phases": [
            {
                "t": phase.time // US,
                "name": phase.name,
                "details": visible(", ".join(f"{name} {compact(value)}" for name, value in phase.details.items())),
            }
            for phase in timeline.phases
        ],
        **({"notes": notes} if notes else {}),
        **roster_data(timeline, lane_of),
        "faults": [
            fault_data(fault, timeline, lane_of) | {"blamed": fault.id in blamed}
            for fault in timeline.faults.values()
            if fault.happened and fault.requested is not None
        ],
        "violations": [
            violation_data(row, timeline.words) | {"g": group} for row, group in zip(violations, groups, strict=True)
        ],
    }


def group_data(
    timeline: Timeline, hosts: list[str], lanes: Lanes, links: Row, outages: Sequence[tuple[int, int]]
) -> Row:
    """What differs between groups, for the group of `timeline` or else for the whole cluster."""
    leaderships = timeline.leaderships_of(timeline.group)
    bars = [(own.epoch, hosts.index(own.host), own.since, timeline.until(own)) for own in leaderships]
    members = timeline.members.get(timeline.group or "", hosts)
    return {
        "members": [
            lane for lane, host in enumerate(hosts) if host in (*members, *timeline.services) or timeline.has_roster
        ],
        "lanes": lanes.columns(timeline, hosts),
        **leader_row(bars, outages),
        "connectivity": links,
    }


def leader_row(bars: Sequence[tuple[int | None, int, int, int]], outages: Sequence[tuple[int, int]]) -> Row:
    """The row of leaders.  A bar is an epoch, the lane of its leader, and since and until when it is drawn."""
    return {
        "leaderships": {
            "e": [-1 if epoch is None else epoch for epoch, _, _, _ in bars],
            "h": [lane for _, lane, _, _ in bars],
            "a": [since // US for _, _, since, _ in bars],
            "b": [until // US for _, _, _, until in bars],
        },
        "outages": [[since // US, until // US] for since, until in outages],
    }


def _words(words: Vocabulary) -> Row:
    roles = {role: words.role(role) for role in get_args(Role)}
    return msgspec.structs.asdict(words) | {"zab": words.zab, "roles": roles}
