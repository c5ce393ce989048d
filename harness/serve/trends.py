"""How the results of each campaign changed from one execution to the next, read from their `summary.json`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.campaign.journal import Measure
from onethrone.harness.serve.catalog import FILE_MAX, CatalogRow
from onethrone.harness.serve.tree import NotFound, Tree

EXECUTIONS_MAX = 60
"""Maximum number of executions to show of one campaign, the latest ones."""
CAMPAIGNS_MAX = 20
BARS_MIN = 14
"""Minimum number of bars that a chart has room for, so that one bar does not fill it."""

BACKENDS = {"hosts": "on hosts", "simulator": "in the simulator"}


class _CountedRuns(msgspec.Struct):
    runs: int = 0
    invalid: int = 0


class _FailureGroup(msgspec.Struct):
    """A distinct failure, identified by all of these fields."""

    promise: str = ""
    code: str = ""
    shape: str = ""
    """In place of the code, before version 0.3."""
    system: str = ""
    bug: str = ""


class _WithoutLeader(msgspec.Struct):
    count: int
    median_ms: Measure
    p95_ms: Measure


class _Summary(msgspec.Struct):
    """The part of `summary.json` that is shown."""

    runs: dict[str, _CountedRuns] = {}
    groups: list[_FailureGroup] = []
    faults: int = 0
    states_seen: int = 0
    without_leader: dict[str, _WithoutLeader | None] = {}
    """By backend.  Earlier versions did not write it."""


_decoder = msgspec.json.Decoder(_Summary)


class CampaignExecution(NamedTuple):
    """One execution of a campaign.  `new` counts the failures that the previous one lacked; None for the first."""

    row: CatalogRow
    summary: _Summary
    new: int | None

    @property
    def runs(self) -> int:
        return sum(counts.runs for counts in self.summary.runs.values())

    @property
    def invalid(self) -> int:
        return sum(counts.invalid for counts in self.summary.runs.values())


class TrendBar(NamedTuple):
    """A bar of a chart: its position and size in percent, and its tooltip."""

    x: float
    width: float
    height: float
    title: str


class Trend(NamedTuple):
    """A bar chart with one number per execution, the oldest on the left."""

    kind: str
    caption: str
    bars: list[TrendBar]


class CampaignHistory(NamedTuple):
    """The executions of the campaigns with one name, the latest first."""

    name: str
    executions: list[CampaignExecution]
    trends: list[Trend]


def campaigns(tree: Tree, rows: Iterable[CatalogRow]) -> list[CampaignHistory]:
    """The history of each campaign name, the most recent first."""
    rows = sorted((row for row in rows if row.kind == "campaign"), key=lambda row: (row.name, row.when))
    histories = []
    for name, of_name in groupby(rows, key=lambda row: row.name):
        executions = _executions(tree, list(of_name)[-EXECUTIONS_MAX:])
        if executions:
            histories.append(CampaignHistory(name, executions[::-1], list(_trends(executions))))
    return sorted(histories, key=lambda campaign: -campaign.executions[0].row.when)[:CAMPAIGNS_MAX]


def _executions(tree: Tree, rows: Sequence[CatalogRow]) -> list[CampaignExecution]:
    """The executions whose summary can be read."""
    executions: list[CampaignExecution] = []
    for row in rows:
        try:
            with tree.open(tree.find(f"{row.path}/summary.json")) as file:
                summary = _decoder.decode(file.read(FILE_MAX))
        except (NotFound, OSError, *JSON_ERRORS):
            continue
        before = {msgspec.structs.astuple(group) for group in executions[-1].summary.groups} if executions else None
        now = {msgspec.structs.astuple(group) for group in summary.groups}
        executions.append(CampaignExecution(row, summary, None if before is None else len(now - before)))
    return executions


def _trends(executions: Sequence[CampaignExecution]) -> Iterable[Trend]:
    yield _trend(
        executions, "failures", "distinct failures", [len(execution.summary.groups) for execution in executions]
    )
    for backend, label in BACKENDS.items():
        times = [execution.summary.without_leader.get(backend) for execution in executions]
        if any(times):
            medians = [time.median_ms if time else None for time in times]
            yield _trend(executions, backend, f"ms without a leader {label}, median", medians)


def _trend(executions: Sequence[CampaignExecution], kind: str, caption: str, numbers: Sequence[float | None]) -> Trend:
    """A chart with a bar for each number that is not None."""
    highest, width = max(filter(None, numbers), default=1), 100 / max(len(executions), BARS_MIN)
    bars = [
        TrendBar(round(n * width, 2), round(0.8 * width, 2), round(100 * number / highest, 1), f"{date}: {number:.0f}")
        for n, (date, number) in enumerate(zip([execution.row.date for execution in executions], numbers, strict=True))
        if number is not None
    ]
    return Trend(kind, f"{caption}; the highest bar is {highest:.0f}" if any(numbers) else f"{caption}: none", bars)
