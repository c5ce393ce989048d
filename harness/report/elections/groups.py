"""The groups of a run with many leaders: a row for each, with its leaders over time and its elections.

All rows share one budget of bars and of elections, and the groups that the timeline can show share one of ops, so the
page does not grow with the run.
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
from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.leaders import Leadership
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.formatting import as_dict, format_value, visible

GROUPS_MAX = 200
"""Maximum number of groups whose leaders are shown."""
BARS_MAX = 4_000
ELECTIONS_MAX = 1_000
"""Maximum numbers of bars and of listed elections, in all rows together."""
STEPS = 1_000
"""Maximum number of steps into which a row divides the run."""
OPS_MAX = 60_000
"""Maximum number of ops that are read for the timelines of the groups after the first, in all."""

Row = dict[str, Any]


def ranked_groups(verdict: Verdict, first: str | None) -> list[str]:
    """The names of the groups: `first`, then invalid, unknown and valid ones, each by their longest outage."""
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
    """Each of these groups with the ops that concern it, for as many as fit into `OPS_MAX` and `GROUPS_MAX`."""
    if not names:
        return
    counts = Counter(group_of(op) for op in read(history) if isinstance(op.process, str))
    chosen: dict[str | None, list[Op]] = {None: []}
    budget = OPS_MAX
    for name in names[: GROUPS_MAX - 1]:
        if counts[name] + counts[None] <= budget:
            chosen[name] = []
            budget -= counts[name] + counts[None]
    for op in read(history) if len(chosen) > 1 else ():
        if isinstance(op.process, str) and group_of(op) in chosen:
            chosen[group_of(op)].append(op)
    for group, own in chosen.items():
        if group is not None:
            # The checker parses an op in place, so each group gets copies.
            yield group, [msgspec.structs.replace(op) for op in merge(chosen[None], own, key=lambda op: op.index)]


def group_of(op: Op) -> str | None:
    group = as_dict(op.value).get("group")
    return group if isinstance(group, str) else None


def group_rows(
    names: Sequence[str], verdict: Verdict, timeline: Timeline, violations: Sequence[Violation]
) -> list[Row]:
    """A row for each of these groups.  Only the first `GROUPS_MAX` have `bars`."""
    rows = [_verdict_row(name, verdict) for name in names]
    detailed, end = rows[:GROUPS_MAX], max(timeline.now, 1)
    for row in detailed:
        leaderships = timeline.leaderships_of(row["key"])
        row |= {
            "members": [visible(host) for host in timeline.members.get(row["key"], ())],
            "bars": _bars(leaderships, end, min(STEPS, BARS_MAX // len(detailed))),
            "violations": [
                {"number": number, "at": round(100 * violation.time / end, 2)}
                for number, violation in enumerate(violations, 1)
                if violation.group == row["key"]
            ],
        }
    return rows


def _verdict_row(name: str, verdict: Verdict) -> Row:
    group = verdict.groups[name]
    return {
        "key": name,
        "name": visible(verdict.group_name(name)),
        "status": {True: "held", False: "violated", "unknown": "inconclusive"}[group.valid],
        "violated": group.violated,
        "epochs": group.epochs,
        "longest_s": format_value(group.longest_without_leader_s),
        "leaderless_s": format_value(group.longest_leaderless_s),
    }


def _bars(leaderships: Sequence[Leadership], end: int, bars_max: int) -> list[Row]:
    """The newest leader of each step, in percent of the run.  Steps are longer if there are too many bars."""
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
