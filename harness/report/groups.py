"""The groups of a run with many leaders: a row for each, with its leaders over time and its elections.

The timeline draws the servers of one group.  Of the other groups, only the reports that begin or end a leadership are
kept.  All rows share one budget of bars and of elections, so the page does not grow with the run.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import groupby
from typing import Any

from onethrone.checker.history import Op
from onethrone.harness.report.formatting import Strings, mapping, stat, texts, visible, whole
from onethrone.harness.report.lanes import Lane, Reign, shared_epochs
from onethrone.harness.report.violations import Judged

GROUPS_MAX = 200
"""Maximum number of groups that have a row."""
BARS_MAX = 4_000
ELECTIONS_MAX = 1_000
"""Maximum numbers of bars and of listed elections, in all rows together."""
STEPS = 1_000
"""Maximum number of steps into which a row divides the run."""

Row = dict[str, Any]


class GroupRows:
    """Collects the leaders of each group.  `first` is the group for the timeline, if it matters which."""

    def __init__(self, verdict: Judged, first: str | None) -> None:
        rows = [_judged(name, mapping(about)) for name, about in mapping(verdict.get("groups")).items()]
        rows.sort(key=lambda row: (row["key"] != first, ("broken", "unknown", "held").index(row["word"])))
        self._rows = rows
        self.shown: str | None = rows[0]["key"] if rows else None
        self.members: dict[str | None, list[str]] = {}
        self._lanes: dict[str, dict[str, Lane]] = {row["key"]: {} for row in rows[:GROUPS_MAX]}
        self._leading: set[tuple[str, str]] = set()
        self._no_texts = Strings(0)

    def feed(self, op: Op) -> None:
        """Accepts any op."""
        value, host = mapping(op.value), str(op.process)
        group = str(value.get("group"))
        if host == "controller" and op.f == "run":
            self.members = {name: texts(hosts) for name, hosts in mapping(value.get("groups")).items()}
        elif host == "controller" and op.f == "group":
            self.members[group] = texts(value.get("members"))
        elif op.f in ("started", "stopped"):
            for name in self._lanes:
                self._ends(name, host, op)
        elif op.f == "state" and group in self._lanes:
            if value.get("established"):
                self._leading.add((group, host))
                self._lanes[group].setdefault(host, Lane(host, self._no_texts, self._no_texts)).feed(op)
            else:
                self._ends(group, host, op)

    def _ends(self, group: str, host: str, op: Op) -> None:
        if (group, host) in self._leading:
            self._leading.remove((group, host))
            self._lanes[group][host].feed(op)

    def rows(self, downs: list[tuple[str, int]], violations: Sequence[Row], end: int) -> list[Row]:
        """A row for each group; only the first GROUPS_MAX have `bars`.  `downs`: when faults took servers down."""
        end = max(end, 1)
        for row in self._rows[:GROUPS_MAX]:
            reigns = _reigns(self._lanes[row["key"]], downs)
            _time_between(reigns, end)
            own = [v for v in violations if v["group"] == row["key"] and v["time"] is not None]
            row |= {
                "members": [visible(host) for host in self.members.get(row["key"], ())],
                "bars": _bars(reigns, end, min(STEPS, BARS_MAX // len(self._lanes))),
                "violations": [{"number": v["number"], "at": round(100 * v["time"] / end, 2)} for v in own],
                "elections": _elections(reigns, ELECTIONS_MAX // len(self._lanes)),
                "all_elections": len(reigns),
            }
        return self._rows


def _judged(name: str, about: dict[str, Any]) -> Row:
    valid = about.get("valid")
    return {
        "key": name,
        "name": visible(name),
        "word": ("held" if valid else "broken") if isinstance(valid, bool) else "unknown",
        "broken": texts(about.get("broken")),
        "epochs": whole(about.get("epochs")) or 0,
        "longest_s": stat("", about.get("longest_without_leader_s") or 0)[1],
        "leaderless_s": stat("", about.get("longest_leaderless_s"))[1],
    }


def _reigns(lanes: dict[str, Lane], downs: list[tuple[str, int]]) -> list[Reign]:
    """In the order of time.  Empties `lanes`."""
    reigns = []
    while lanes:
        host, lane = lanes.popitem()
        for down, time in downs:
            if down == host:
                lane.taken_down(time, 0, "")
        lane.finish()
        reigns += lane.reigns()
    return sorted(reigns, key=lambda reign: reign.since)


def _time_between(reigns: list[Reign], end: int) -> None:
    """Writes into each reign how long after the end of all earlier ones it began."""
    covered = 0
    for reign in reigns:
        reign.empty_before = max(0, reign.since - covered)
        covered = max(covered, end if reign.until is None else reign.until)


def _bars(reigns: list[Reign], end: int, most: int) -> list[Row]:
    """The newest leader of each step, in percent of the run.  Steps are longer if bars are too many."""
    steps = STEPS if 2 * len(reigns) <= most else most
    leaders: list[Reign | None] = [None] * steps
    for reign in reigns:
        until = end if reign.until is None else reign.until
        for step in range(max(0, steps * reign.since // end), min(steps, math.ceil(steps * until / end))):
            leaders[step] = reign
    bars, at = [], 0.0
    for leader, same in groupby(leaders):
        width = 100 * len(list(same)) / steps
        if leader is not None:
            place = {"at": round(at, 2), "width": round(width, 2)}
            bars.append({"host": visible(leader.host), "epoch": leader.epoch, **place})
        at += width
    return bars


def _elections(reigns: list[Reign], most: int) -> list[Row]:
    """If they are too many: those of shared epochs, then those after the longest times without a leader."""
    shared = shared_epochs(reigns)
    kept = sorted(reigns, key=lambda reign: (reign.epoch not in shared, -reign.empty_before))[:most]
    return [
        {
            "epoch": reign.epoch,
            "shared": reign.epoch in shared,
            "host": visible(reign.host),
            "empty_before": reign.empty_before,
            "since": reign.since,
            "until": reign.until,
            "index": reign.index,
        }
        for reign in sorted(kept, key=lambda reign: reign.since)
    ]
