"""The nights of each campaign, one after the other: what their `summary.json` says, and how it changed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.campaign.journal import Measure
from onethrone.harness.serve.catalog import FILE_MAX, CatalogRow
from onethrone.harness.serve.tree import NotFound, Tree

NIGHTS_MAX = 60
"""Maximum number of nights of a campaign, the latest ones."""
CAMPAIGNS_MAX = 20
BARS_MIN = 14
"""Minimum number of nights that a chart has room for, so that one night does not fill it."""

WORLDS = {"hosts": "on hosts", "simulator": "in the simulator"}


class _CountedRuns(msgspec.Struct):
    runs: int = 0
    invalid: int = 0


class _FailureGroup(msgspec.Struct):
    """A distinct failure; all of it together is what it is recognised by."""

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


class _NightSummary(msgspec.Struct):
    """The part of `summary.json` that is shown."""

    runs: dict[str, _CountedRuns] = {}
    groups: list[_FailureGroup] = []
    faults: int = 0
    states_seen: int = 0
    without_leader: dict[str, _WithoutLeader | None] = {}
    """By world; nights of earlier versions have none."""


_decoder = msgspec.json.Decoder(_NightSummary)


class NightRow(NamedTuple):
    """A night, and how many of its failures the one before did not have (None: there is none before)."""

    row: CatalogRow
    found: _NightSummary
    new: int | None

    @property
    def runs(self) -> int:
        return sum(counted.runs for counted in self.found.runs.values())

    @property
    def invalid(self) -> int:
        return sum(counted.invalid for counted in self.found.runs.values())


class TrendBar(NamedTuple):
    """One night in a picture: its place and height in percent, and what a tooltip says."""

    x: float
    width: float
    height: float
    title: str


class Trend(NamedTuple):
    """A picture: a number of each night, the oldest on the left."""

    kind: str
    words: str
    bars: list[TrendBar]


class NightsOfCampaign(NamedTuple):
    """The latest night comes first."""

    name: str
    nights: list[NightRow]
    trends: list[Trend]


def campaigns(tree: Tree, rows: Iterable[CatalogRow]) -> list[NightsOfCampaign]:
    """Campaigns by name, first the one with the latest night."""
    rows = sorted((row for row in rows if row.kind == "campaign"), key=lambda row: (row.name, row.when))
    found = []
    for name, of_name in groupby(rows, key=lambda row: row.name):
        nights = _nights(tree, list(of_name)[-NIGHTS_MAX:])
        if nights:
            found.append(NightsOfCampaign(name, nights[::-1], list(_trends(nights))))
    return sorted(found, key=lambda campaign: -campaign.nights[0].row.when)[:CAMPAIGNS_MAX]


def _nights(tree: Tree, rows: Sequence[CatalogRow]) -> list[NightRow]:
    """Those with a summary that can be read."""
    nights: list[NightRow] = []
    for row in rows:
        try:
            with tree.open(tree.find(f"{row.path}/summary.json")) as file:
                found = _decoder.decode(file.read(FILE_MAX))
        except (NotFound, OSError, *JSON_ERRORS):
            continue
        before = {msgspec.structs.astuple(group) for group in nights[-1].found.groups} if nights else None
        now = {msgspec.structs.astuple(group) for group in found.groups}
        nights.append(NightRow(row, found, None if before is None else len(now - before)))
    return nights


def _trends(nights: Sequence[NightRow]) -> Iterable[Trend]:
    yield _trend(nights, "failures", "distinct failures", [len(night.found.groups) for night in nights])
    for world, where in WORLDS.items():
        found = [night.found.without_leader.get(world) for night in nights]
        if any(found):
            medians = [lengths.median_ms if lengths else None for lengths in found]
            yield _trend(nights, world, f"ms without a leader {where}, median", medians)


def _trend(nights: Sequence[NightRow], kind: str, words: str, numbers: Sequence[float | None]) -> Trend:
    """A picture of the numbers, one for each night that has one."""
    highest, width = max(filter(None, numbers), default=1), 100 / max(len(nights), BARS_MIN)
    bars = [
        TrendBar(round(n * width, 2), round(0.8 * width, 2), round(100 * number / highest, 1), f"{date}: {number:.0f}")
        for n, (date, number) in enumerate(zip([night.row.date for night in nights], numbers, strict=True))
        if number is not None
    ]
    return Trend(kind, f"{words}; the highest bar is {highest:.0f}" if any(numbers) else f"{words}: none", bars)
