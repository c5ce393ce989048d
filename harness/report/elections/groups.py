"""Builds the table of groups for a run with many leaders: one row per group, with its leaders over time.

All rows share one budget of bars and one of elections. The groups that the timeline can show share a budget of ops. So
the size of the page is bounded, however large the run is.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from heapq import merge
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op, read
from onethrone.checker.model.results import ViolationRecord, format_duration
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.formatting import as_dict, visible
from onethrone.harness.report.violations import noun_of
from onethrone.harness.results.timeline.leaders import Leadership
from onethrone.harness.results.timeline.timeline import Timeline

GROUPS_MAX = 200
"""Maximum number of groups whose leaders are shown."""
BARS_MAX = 4_000
"""Maximum number of bars in all rows together."""
ELECTIONS_MAX = 1_000
"""Maximum number of listed elections in all rows together."""
STEPS = 1_000
"""Maximum number of steps into which a row divides the run."""
OPS_MAX = 60_000
"""Maximum total number of ops that are loaded for the timelines of all groups but the first."""

Row = dict[str, Any]


def ranked_groups(verdict: Verdict, first: str | None) -> list[str]:
    """Returns the group names in display order: `first`, then the failed, inconclusive and passed groups.

    Groups with the same result are sorted by their longest outage, the longest first.
    """
    order = (False, "unknown", True)
    return sorted(
        verdict.groups,
        key=lambda name: (
            name != first,
            order.index(verdict.groups[name].valid),
            -verdict.groups[name].longest_leaderless_s,
        ),
    )


def histories_of(history: Path, names: Sequence[str]) -> Iterator[tuple[str, list[Op]]]:
    """Yields the name and the ops of each named group that fits within `OPS_MAX` and `GROUPS_MAX`.

    A group's ops include those that belong to no group, such as faults, but no client ops.
    """
    if not names:
        return
    counts = Counter(group_of(op) for op in read(history) if isinstance(op.process, str))
    chosen: dict[str | None, list[Op]] = {None: []}
    budget = OPS_MAX
    for name in names[: GROUPS_MAX - 1]:
        if counts[name] + counts[None] <= budget:
            chosen[name] = []
            budget -= counts[name] + counts[None]
    if len(chosen) == 1:  # No group fits, so skip the second pass over the history.
        return
    for op in read(history):
        if isinstance(op.process, str) and group_of(op) in chosen:
            chosen[group_of(op)].append(op)
    for group, own in chosen.items():
        if group is not None:
            # The checker parses an op in place, so each group gets copies.
            yield group, [msgspec.structs.replace(op) for op in merge(chosen[None], own, key=lambda op: op.index)]


def group_of(op: Op) -> str | None:
    """Returns the name of the group that the op belongs to, or None if it names no group."""
    group = as_dict(op.value).get("group")
    return group if isinstance(group, str) else None


def group_rows(
    names: Sequence[str], verdict: Verdict, timeline: Timeline, violations: Sequence[ViolationRecord]
) -> list[Row]:
    """Returns a table row for each named group. Only the first `GROUPS_MAX` get members, bars and violations."""
    rows = [_verdict_row(name, verdict) for name in names]
    detailed, end = rows[:GROUPS_MAX], max(timeline.now, 1)
    for row in detailed:
        leaderships = timeline.leaderships_of(row["key"])
        row |= {
            "members": [visible(host) for host in timeline.members.get(row["key"], ())],
            "bars": _bars(leaderships, end, min(STEPS, BARS_MAX // len(detailed))),
            "violations": [
                {"number": number, "noun": noun_of(violation), "at": round(100 * violation.time / end, 2)}
                for number, violation in enumerate(violations, 1)
                if violation.group == row["key"]
            ],
        }
        if row["violations"] and row["status"] == "held":
            row["status"] = "warning"
    return rows


def _verdict_row(name: str, verdict: Verdict) -> Row:
    """Returns the part of a group's row that comes from the verdict: its name, status and statistics."""
    group = verdict.groups[name]
    return {
        "key": name,
        "name": visible(verdict.group_name(name)),
        "status": {True: "held", False: "violated", "unknown": "inconclusive"}[group.valid],
        "violated": group.violated,
        "epochs": group.epochs,
        "longest_wait": format_duration(group.longest_without_leader_s),
        "leaderless": format_duration(group.longest_leaderless_s),
    }


def _bars(leaderships: Sequence[Leadership], end: int, bars_max: int) -> list[Row]:
    """Returns the bars that show a group's leaders over time, positioned in percent of the run's length `end`.

    The run is divided into steps, and each step shows its newest leader. Steps get longer to stay within `bars_max`.
    """
    steps = STEPS if 2 * len(leaderships) <= bars_max else bars_max
    leaders: list[Leadership | None] = [None] * steps
    for leadership in leaderships:
        until = end if leadership.until is None else leadership.until
        for step in range(max(0, steps * leadership.since // end), min(steps, math.ceil(steps * until / end))):
            leaders[step] = leadership
    bars, at = [], 0.0
    for leader, same in groupby(leaders):
        width = 100 * len(list(same)) / steps
        if leader is not None:
            bars.append(
                {"host": visible(leader.host), "epoch": leader.epoch, "at": round(at, 2), "width": round(width, 2)}
            )
        at += width
    return bars
