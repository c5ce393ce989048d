"""The groups of a run with many leaders: a row for each, with its leaders over time and its elections.

All rows share one budget of bars and of elections, so the page does not grow with the run.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import groupby
from typing import Any

from onethrone.checker.results import Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import Leadership, Timeline, shared_epochs
from onethrone.harness.report.formatting import format_value, visible

GROUPS_MAX = 200
"""Maximum number of groups whose leaders are shown."""
BARS_MAX = 4_000
ELECTIONS_MAX = 1_000
"""Maximum numbers of bars and of listed elections, in all rows together."""
STEPS = 1_000
"""Maximum number of steps into which a row divides the run."""

Row = dict[str, Any]


def ranked_groups(verdict: Verdict, first: str | None) -> list[str]:
    """The names of the groups: `first`, the invalid ones, the unknown ones, and the valid ones."""
    order = (False, "unknown", True)
    return sorted(verdict.groups, key=lambda name: (name != first, order.index(verdict.groups[name].valid)))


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
            "elections": _elections(leaderships, end, ELECTIONS_MAX // len(detailed)),
            "all_elections": len(leaderships),
        }
    return rows


def _verdict_row(name: str, verdict: Verdict) -> Row:
    group = verdict.groups[name]
    return {
        "key": name,
        "name": visible(name),
        "status": {True: "held", False: "broken", "unknown": "unknown"}[group.valid],
        "broken": group.broken,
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


def _elections(leaderships: Sequence[Leadership], end: int, rows_max: int) -> list[Row]:
    """If there are too many: those of shared epochs, then those after the longest times without a leader."""
    shared, rows, led_until = shared_epochs(leaderships), list[Row](), 0
    for leadership in leaderships:
        rows.append(
            {
                "epoch": leadership.epoch,
                "shared": leadership.epoch in shared,
                "host": visible(leadership.host),
                "leaderless_ns": max(0, leadership.since - led_until),
                "since": leadership.since,
                "until": leadership.until,
                "index": leadership.op,
            }
        )
        led_until = max(led_until, end if leadership.until is None else leadership.until)
    rows.sort(key=lambda row: (not row["shared"], -row["leaderless_ns"]))
    return sorted(rows[:rows_max], key=lambda row: row["since"])
