"""Builds the timeline data that shows which servers run, which links work, and who is in the healthy majority.

The data comes from the checker's table of facts. An *atom* is one effect of a fault: `("drops", "n1", "n2")` means that
n1 receives nothing from n2. Its *level* is 0 (inactive), 1 (possibly active, because its start or its end is not
verified yet) or 2 (certainly active).

The columns for the page, in which a host is the number of its lane:

    atoms       [["drops", 0, 1], ["paused", 3], ...]
    t, a, l     when the atom `a` reached the level `l`
    rt, rh, ru  when the server of the host `rh` came up (1) or went down (0)
    majority    [[t, [0, 1, 2]], [t, null], ...]
    until       when the columns end early, or null
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from onethrone.checker.facts.conditions import certain_majority
from onethrone.checker.facts.fact import EFFECTS, Extent
from onethrone.checker.facts.intervals import sweep
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.loading import load_readable
from onethrone.harness.report.columns import column
from onethrone.harness.report.formatting import US
from onethrone.harness.results.groups import of_group
from onethrone.harness.results.timeline.timeline import Timeline

CHANGES_MAX = 60_000
"""Maximum number of connectivity changes in the page. Later changes are left out."""

Atom = tuple[str, ...]


def table_of(history: Iterable[Op], timeline: Timeline) -> Table:
    """Builds the checker's table of facts for the timeline's group, from the readable part of the history."""
    group = timeline.group
    return load_readable(history if group is None else of_group(history, group, timeline.members.get(group, ())))


def connectivity(table: Table, timeline: Timeline) -> dict[str, Any]:
    """Returns the page's columns for active faults, running servers and the healthy majority over time."""
    lanes = {host: lane for lane, host in enumerate(timeline.lanes)}
    effects, ups, majorities = sorted(_levels(table)), sorted(_ups(table, lanes)), _majorities(table, lanes)
    times = sorted(change[0] for changes in (effects, ups, majorities) for change in changes)
    until = times[CHANGES_MAX] if len(times) > CHANGES_MAX else table.record.unreadable_at
    if until is not None:
        effects = [change for change in effects if change[0] <= until]
        ups = [change for change in ups if change[0] <= until]
        majorities = [change for change in majorities if change[0] <= until]
    atoms = {atom: number for number, atom in enumerate(dict.fromkeys(atom for _, atom, _ in effects))}
    return {
        "atoms": [[kind, *(lanes.get(name, name) for name in names)] for kind, *names in atoms],
        "t": column(time // US for time, _, _ in effects),
        "a": column(atoms[atom] for _, atom, _ in effects),
        "l": column(level for _, _, level in effects),
        "rt": column(time // US for time, _, _ in ups),
        "rh": column(lane for _, lane, _ in ups),
        "ru": column(is_up for _, _, is_up in ups),
        "majority": [[time // US, members] for time, members in majorities],
        "until": None if until is None else until // US,
    }


def _levels(table: Table) -> Iterator[tuple[int, Atom, int]]:
    """Yields (time, effect, level) whenever a fault effect becomes inactive (0), possible (1) or certain (2).

    The effects of minor faults are included. A DNS fault is shown as a degraded link.
    """
    extents: dict[Atom, list[Extent]] = {}
    for fault in table.faults:
        for (kind, host, peer, _), extent in fault.effects.items():
            names = [fault.f] if kind == "unknown" else filter(None, [host, peer])
            if kind in EFFECTS:
                extents.setdefault(("degraded" if kind == "names" else kind, *names), []).append(extent)
    for atom, own in extents.items():
        extent = Extent.union(own)
        levels = sweep({1: extent.may, 2: extent.recorded}, lambda reached: max(reached, default=0))
        yield from ((since, atom, level) for since, _, level in list(levels)[1:])


def _ups(table: Table, lanes: dict[str, int]) -> Iterator[tuple[int, int, int]]:
    """Yields (time, lane, 1 or 0) whenever a server comes up or goes down."""
    for host, reports in table.by_host("state", "started", "stopped").items():
        if reports and host in lanes:
            runs = sweep({host: table.when("stopped", of=host).recorded}, lambda stopped: int(not stopped))
            yield from (
                (since, lanes[host], is_up) for since, _, is_up in runs.within(reports[0].time, table.last_time + 1)
            )


def _majorities(table: Table, lanes: dict[str, int]) -> list[tuple[int, list[int] | None]]:
    """Returns (time, lanes) for each change of the healthy majority.

    The lanes are None while there is no such majority, or while it has a gray failure.
    """
    members = certain_majority(table).map(
        lambda one: sorted(lanes[host] for host in one.hosts if host in lanes) if one and not one.gray else None
    )
    return [(since, own) for since, _, own in members][1:]
