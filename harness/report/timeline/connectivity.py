"""Which servers run, which links work, and where the healthy majority is, at every instant, as the checker knows it.

`harness.results.account` replays the history, and every change of the checker's `ClusterState` is recorded.  An
*atom* is one effect of a fault: `("drops", "n1", "n2")` means that n1 receives nothing from n2.  Its level is 0 (not in
force), 1 (possibly: its start or its end is not verified yet) or 2 (surely).

The columns for the page, in which a host is the number of its lane:

    atoms       [["drops", 0, 1], ["paused", 3], ...]
    t, a, l     when the atom `a` reached the level `l`
    rt, rh, ru  when the server of the host `rh` came up (1) or went down (0)
    majority    [[t, [0, 1, 2]], [t, null], ...]
    until       when the columns end early, or null
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from onethrone.checker.cluster_state import ClusterState
from onethrone.checker.history import HistoryError, Op
from onethrone.checker.schema import EnsembleSettings, InvalidValue, RunOp
from onethrone.checker.time_account import TimeAccount
from onethrone.harness.common.timeline import Timeline
from onethrone.harness.report.columns import column
from onethrone.harness.report.formatting import US
from onethrone.harness.results.account import replay_account
from onethrone.harness.results.groups import of_group

CHANGES_MAX = 60_000
"""Maximum number of changes in the page."""


def connectivity(history: Iterable[Op], timeline: Timeline) -> tuple[dict[str, Any], TimeAccount]:
    """The columns, and the checker's closed account of time; both for the timeline's group."""
    changes = _Changes({host: lane for lane, host in enumerate(timeline.transitions)})
    group = timeline.group
    ops = history if group is None else of_group(history, group, timeline.members.get(group, ()))
    until: int | None = None
    account, revision = TimeAccount(ClusterState(RunOp({}, EnsembleSettings()))), None
    try:
        for _, account in replay_account(ops):
            cluster = account.cluster
            if until is None and revision not in (None, cluster.revision):
                changes.record(cluster)
                until = cluster.now // US if changes.count > CHANGES_MAX else None
            revision = cluster.revision
    except (HistoryError, InvalidValue, msgspec.ValidationError):
        # The verdict says what is wrong with such a history.  The columns end here.
        if until is None:
            until = account.cluster.now // US
    account.close(account.cluster.now)
    return changes.columns() | {"until": until}, account


class _Changes:
    """The changes of a cluster's state so far."""

    def __init__(self, lane_of: dict[str, int]) -> None:
        self._lane_of = lane_of
        self._atoms: dict[tuple[str, ...], int] = {}
        self._levels: dict[tuple[str, ...], int] = {}
        self._running: dict[str, bool | None] = {}
        self._effects: list[tuple[int, int, int]] = []
        self._ups: list[tuple[int, int, int]] = []
        self._majorities: list[tuple[int, list[int] | None]] = []

    @property
    def count(self) -> int:
        return len(self._effects) + len(self._ups) + len(self._majorities)

    def record(self, cluster: ClusterState) -> None:
        at = cluster.now // US
        levels = dict.fromkeys(cluster.possible, 1) | dict.fromkeys(cluster.sure | cluster.small, 2)
        for atom in sorted(levels.keys() | self._levels.keys()):
            level = levels.get(atom, 0)
            if level != self._levels.get(atom, 0):
                self._effects.append((at, self._atoms.setdefault(atom, len(self._atoms)), level))
        self._levels = levels
        for host, runs in cluster.running.items():
            if host in self._lane_of and runs is not None and runs != self._running.get(host):
                self._running[host] = runs
                self._ups.append((at, self._lane_of[host], int(runs)))
        majority = cluster.majority
        members = (
            None if majority is None else sorted(self._lane_of[host] for host in majority if host in self._lane_of)
        )
        if members != (self._majorities[-1][1] if self._majorities else None):
            self._majorities.append((at, members))

    def columns(self) -> dict[str, Any]:
        return {
            "atoms": [[kind, *(self._lane_of.get(name, name) for name in names)] for kind, *names in self._atoms],
            "t": column(t for t, _, _ in self._effects),
            "a": column(a for _, a, _ in self._effects),
            "l": column(level for _, _, level in self._effects),
            "rt": column(t for t, _, _ in self._ups),
            "rh": column(h for _, h, _ in self._ups),
            "ru": column(u for _, _, u in self._ups),
            "majority": [[t, members] for t, members in self._majorities],
        }
