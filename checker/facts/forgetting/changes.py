"""Works out which server lost data, and when. Each data fault is a `DataChange`, and so is the repair that may follow.

    start.invoke    start.ok              stop.invoke     follows a leader again
         |-------------|----------------------|-------------------|--------------->
         op          cutoff                 back              caught up

The rules:

1.  The server may have lost everything that it did up to the time `cutoff`, including any epoch that some server
    had reported by then. If a step of the fault has an unknown outcome, the cutoff is the end of the fault.
2.  From `back` on, the server may be running without that knowledge.
3.  It has caught up when it follows a leader in phase `broadcast`. It has also caught up after a *calm period*, in
    which it kept its role for one failover deadline without any fault.

Times are in ns since the start of the run. Each is widened by its clock error, so that clock errors cannot fail a run.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from onethrone.checker.facts.fact import Extent, Fact
from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op

REPORT_LAG_NS = 1_000_000_000
"""How long an epoch may go unreported where reports are incomplete, as between two polls."""


@dataclass(eq=False)
class DataChange:
    """One time that a fault or a repair changed the data of `host`. The module's diagram shows the fields."""

    host: str
    fault: RecordedFault
    op: Op
    cutoff: int
    """The cutoff time: the server may have lost anything that it did until then."""
    cutoff_index: int
    """The index of the op that determines the cutoff time."""
    back: int
    """The earliest time at which the server may have run with the changed data."""
    corrupt_until: int = -FOREVER
    """Until when the server's data may be corrupt, rather than just outdated."""
    repair: Op | None = None
    """The report that the host put the good data back."""


def as_faults(causes: Iterable[DataChange]) -> list[dict[str, Any]]:
    """Describes the faults behind these data changes for a finding's `faults`, once for each fault and host."""
    pairs = dict.fromkeys((change.fault, change.host) for change in sorted(causes, key=lambda one: one.op.index))
    return [
        {"fault": fault.name, "f": fault.f, "hosts": [host], "surely": bool(fault.started)} for fault, host in pairs
    ]


@derived
def changes(table: Table) -> list[DataChange]:
    """Returns all changes to the servers' data: first those made by faults, in order, and then the repairs."""
    if table is not table.root:
        return changes(table.root)
    by_faults = [_change(table, fault, fact) for fault in table.faults for fact in fault.effects if fact.kind == "data"]
    if not by_faults:
        return []
    repairs = []
    for op in table.ops("repaired"):
        earlier = (one for one in reversed(by_faults) if one.host == op.process and one.op.index < op.index)
        if cause := next((one for one in earlier if op.value.fault in (None, one.fault.name)), None):
            cause.repair, cause.corrupt_until = op, min(cause.corrupt_until, op.latest)
            repairs.append(DataChange(cause.host, cause.fault, op, op.latest, op.index, op.earliest))
    return by_faults + repairs


def _change(table: Table, fault: RecordedFault, data: Fact) -> DataChange:
    """Works out up to when a data fault may have erased a server's state, and when the server ran again."""
    host = data.host
    steps = [
        step
        for step in fault.steps
        if step.outcome != "fail" and any(op and data in fault.listed_in(op) for op in step)
    ]
    first, last = steps[0].first, steps[-1].answer
    if last is None or any(step.outcome == "info" for step in steps):
        last = fault.stopped
    else:  # the fault may change the data again whenever the server exits
        exits = [op for op in table.by_host("stopped")[host] if op.latest >= first.time and op.time <= fault.until]
        last = max([last, *exits], key=lambda op: op.latest)
    down = fault.effects.get(Fact("down", host), Extent())
    answered_at = steps[0].answer.time if steps[0].answer and first.time in down.may else first.time
    starts = [op.earliest for op in table.by_host("started")[host] if op.latest >= first.time]
    back = min([FOREVER, *starts, *(since for since, _ in down.recorded.gaps(answered_at, FOREVER))])
    cutoff, cutoff_index = (last.latest, last.index) if last else (FOREVER, FOREVER)
    corrupt_until = FOREVER if any(op.value.corrupts for op in fault.ops) else -FOREVER
    return DataChange(host, fault, first, cutoff, cutoff_index, back, corrupt_until)


@derived
def all_voters(table: Table) -> frozenset[str]:
    """Returns the hosts that may have voted at some time."""
    return frozenset([*table.hosts("voter"), *table.hosts("undecided")])


@derived
def has_all_reports(table: Table) -> bool:
    """Returns True if no voter's events are missing from the history, so that no election can have gone unseen."""
    return table.uncertainty(["absence"], all_voters(table), -FOREVER, FOREVER) is None


@derived
def forgotten_epoch(table: Table, change: DataChange) -> int:
    """Returns the highest epoch that a data change may have made its server forget, or `FOREVER` if that is unknown."""
    if not has_all_reports(table):
        return FOREVER
    until = change.cutoff + (REPORT_LAG_NS if table.run.complete_reports is False else 0)
    return max((epoch for epoch, since in _first_reported(table).items() if since <= until), default=0)


@derived
def _first_reported(table: Table) -> dict[int, int]:
    """Maps each epoch to the earliest time at which a server may have reported it as its highest."""
    times: dict[int, int] = {}
    for op in table.ops("state", "stored"):
        epoch = op.value.highest_epoch
        times[epoch] = min(op.earliest, times.get(epoch, FOREVER))
    return times


@derived
def first_sync(table: Table, change: DataChange) -> Op | None:
    """Returns the server's first report of being in sync with a leader after a data change, or None."""
    return next((op for op in _syncs(table, change.host) if op.earliest > change.cutoff), None)


@derived
def _syncs(table: Table, host: str) -> list[Op]:
    """Returns the reports in which a host begins to follow a leader in phase `broadcast`, which means it is in sync."""

    def leader_in(op: Op) -> tuple[int | None, int | None] | None:
        is_in_sync = op.f == "state" and (op.value.role, op.value.phase) == ("FOLLOWING", "broadcast")
        return (op.value.leader, op.value.epoch) if is_in_sync else None

    reports = pairwise(table.by_host("state", "started", "stopped")[host])
    return [op for previous, op in reports if leader_in(op) not in (None, leader_in(previous))]


@derived
def caught_up_at(table: Table, change: DataChange) -> int:
    """Returns when a server caught up after a data change: at its next sync with a leader, or after a calm period."""
    sync = first_sync(table, change)
    return min(calm_end(table, (change.host,), max(change.cutoff, change.back)), sync.latest if sync else FOREVER)


def calm_end(table: Table, hosts: tuple[str, ...], after: int) -> int:
    """Returns when these hosts had first kept their roles for one failover deadline without faults, from `after` on."""
    return min(FOREVER, _calm_starts(table, hosts).first_from(after) + table.run.convergence_ns)


@derived
def _calm_starts(table: Table, hosts: tuple[str, ...]) -> Intervals:
    """Returns the times from which no fault is active, and these hosts keep their roles, for one failover deadline."""

    def starts(spans: Iterable[Span]) -> Intervals:
        return Intervals((since, until - table.run.convergence_ns + 1) for since, until in spans)

    times = starts(Intervals((fault.since, fault.until) for fault in table.faults).gaps(0, FOREVER))
    for host in hosts:
        roles = [extent.sure for fact, extent in table.rows("leads", "follows") if fact.host == host]
        times &= starts(span for role in roles for span in role)
    return times
