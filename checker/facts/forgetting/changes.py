"""Who forgot what, and when.  A fault with the effect `data` is a `Change`, and so is the repair that may follow.

    start.invoke    start.ok              stop.invoke     follows a leader again
         |-------------|----------------------|-------------------|--------------->
         op           cut                   back               caught up

The rules:

1.  The server may have lost whatever it did up to `cut`, and with it any epoch that some server had reported by then.
    After a step in doubt, `cut` is the end of the fault.
2.  From `back` on it may act without that knowledge.
3.  It has caught up when it follows in phase `broadcast`.  It also has after a *calm*: it has kept its role for the
    bound of `convergence`, without any fault.

Times are nanoseconds of the run.  Each is rounded outward by its clock error, so that no error can accuse.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from onethrone.checker.facts.fact import Extent, Fact
from onethrone.checker.facts.faults import Fault
from onethrone.checker.facts.intervals import FOREVER, Intervals, Span
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op

REPORT_LAG_NS = 1_000_000_000
"""How long an epoch may go unreported where reports are incomplete, as between two polls."""


@dataclass(eq=False)
class Change:
    """One change of the data of `host`, as in the picture above."""

    host: str
    fault: Fault
    op: Op
    cut: int
    cut_index: int
    """The index of the op that gives `cut`."""
    back: int
    corrupt_until: int = -FOREVER
    """Until when its data may be wrong, and not only old."""
    repair: Op | None = None
    """The report that the host put the good data back."""


def as_faults(causes: Iterable[Change]) -> list[dict[str, Any]]:
    """Returns each cause once, in the form of `Violation.faults`."""
    pairs = dict.fromkeys((change.fault, change.host) for change in sorted(causes, key=lambda one: one.op.index))
    return [
        {"fault": fault.name, "f": fault.f, "hosts": [host], "surely": bool(fault.started)} for fault, host in pairs
    ]


@derived
def changes(table: Table) -> list[Change]:
    """Returns the changes of the run: those by faults in their order, and then the repairs."""
    if table is not table.root:
        return changes(table.root)
    by_faults = [_change(table, fault, fact) for fault in table.faults for fact in fault.effects if fact.kind == "data"]
    repairs = []
    for op in table.ops("repaired") if by_faults else ():
        earlier = (one for one in reversed(by_faults) if one.host == op.process and one.op.index < op.index)
        if cause := next((one for one in earlier if op.value.fault in (None, one.fault.name)), None):
            cause.repair, cause.corrupt_until = op, min(cause.corrupt_until, op.latest)
            repairs.append(Change(cause.host, cause.fault, op, op.latest, op.index, op.earliest))
    return by_faults + repairs


def _change(table: Table, fault: Fault, data: Fact) -> Change:
    """Applies rules 1 and 2."""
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
    cut, cut_index = (last.latest, last.index) if last else (FOREVER, FOREVER)
    corrupt_until = FOREVER if any(op.value.corrupts for op in fault.ops) else -FOREVER
    return Change(host, fault, first, cut, cut_index, back, corrupt_until)


@derived
def all_voters(table: Table) -> frozenset[str]:
    """Returns the hosts that may have voted at some time."""
    return frozenset([*table.hosts("voter"), *table.hosts("undecided")])


@derived
def has_all_reports(table: Table) -> bool:
    """Whether no voter's events are missing, so that no election went unseen."""
    return table.uncertainty(["absence"], all_voters(table), -FOREVER, FOREVER) is None


@derived
def forgotten_epoch(table: Table, change: Change) -> int:
    """Returns the highest epoch that the server may have forgotten."""
    if not has_all_reports(table):
        return FOREVER
    until = change.cut + (REPORT_LAG_NS if table.run.complete_reports is False else 0)
    return max((epoch for epoch, since in _first_reported(table).items() if since <= until), default=0)


@derived
def _first_reported(table: Table) -> dict[int, int]:
    times: dict[int, int] = {}
    for op in table.ops("state", "stored"):
        epoch = op.value.highest_epoch
        times[epoch] = min(op.earliest, times.get(epoch, FOREVER))
    return times


@derived
def first_sync(table: Table, change: Change) -> Op | None:
    """Returns the server's first report after the change that it has received its leader's history."""
    return next((op for op in _syncs(table, change.host) if op.earliest > change.cut), None)


@derived
def _syncs(table: Table, host: str) -> list[Op]:
    def leader_in(op: Op) -> tuple[int | None, int | None] | None:
        is_in_sync = op.f == "state" and (op.value.role, op.value.phase) == ("FOLLOWING", "broadcast")
        return (op.value.leader, op.value.epoch) if is_in_sync else None

    reports = pairwise(table.by_host("state", "started", "stopped")[host])
    return [op for previous, op in reports if leader_in(op) not in (None, leader_in(previous))]


@derived
def caught_up_at(table: Table, change: Change) -> int:
    """Applies rule 3."""
    sync = first_sync(table, change)
    return min(calm_end(table, (change.host,), max(change.cut, change.back)), sync.latest if sync else FOREVER)


def calm_end(table: Table, hosts: tuple[str, ...], after: int) -> int:
    """Returns the end of the first calm of all these hosts that begins at or after a time."""
    return min(FOREVER, _calm_starts(table, hosts).first_from(after) + table.run.convergence_ns)


@derived
def _calm_starts(table: Table, hosts: tuple[str, ...]) -> Intervals:
    def starts(spans: Iterable[Span]) -> Intervals:
        return Intervals((since, until - table.run.convergence_ns + 1) for since, until in spans)

    times = starts(Intervals((fault.since, fault.until) for fault in table.faults).gaps(0, FOREVER))
    for host in hosts:
        roles = [extent.sure for fact, extent in table.rows("leads", "follows") if fact.host == host]
        times &= starts(span for role in roles for span in role)
    return times
