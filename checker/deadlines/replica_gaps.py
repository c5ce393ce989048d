"""The gaps and the rules that only a primary and its replicas have (`checker.deadlines`)."""

from __future__ import annotations

from dataclasses import dataclass

from onethrone.checker.deadlines.interface import Gap, GapRule
from onethrone.checker.deadlines.leaders import head_starts
from onethrone.checker.deadlines.majority import where
from onethrone.checker.deadlines.unclear_times import unconfirmed
from onethrone.checker.deadlines.writes import WriteGap
from onethrone.checker.facts.fact import View
from onethrone.checker.facts.intervals import Intervals, union
from onethrone.checker.facts.table import Table


@dataclass(frozen=True)
class RewindGap(Gap):
    """The period from a failover on, in which the diverged `old_primary` did not rejoin."""

    title = "`not-rewound`"
    old_primary: str


def _cannot_rewind(table: Table, gap: RewindGap) -> Intervals:
    faults = Intervals((fault.since, fault.until) for fault in table.faults if not fault.value.is_load)
    without_primary = gap.outside(table.when("leads", of=gap.hosts - {gap.old_primary}).sure)
    return faults | without_primary | table.when("leads", "stopped", of=gap.old_primary).may


def _lacks_replicas(table: Table, gap: WriteGap, view: View) -> Intervals:
    periods = gap.expected(table) if view == "sure" else gap.certain(table)
    times = where(periods, lambda majority: majority.is_read_only)
    if table.run.replication and table.run.replication.replicas_required:
        times |= union(head_starts(table, view).values())  # the primary may need a replica that is rejoining
    return times


RULES = (
    GapRule(
        name="too-few-replicas",
        applies_to=WriteGap,
        effect="splits",
        label="while the primary lacked the replicas that it needs",
        when="A [primary](#primaries) needs replicas to acknowledge a write, and faults leave too few, or a member is "
        "in its [head start](#convergence).",
        allowance=lambda table, gap: _lacks_replicas(table, gap, "sure"),
        uncertainty=lambda table, gap: _lacks_replicas(table, gap, "may"),
    ),
    GapRule(
        name="cannot-rewind",
        applies_to=RewindGap,
        effect="splits",
        label="with a fault or without another primary",
        when="A fault is active, there is no other primary, or the old primary is stopped or still reports that role.",
        allowance=lambda table, gap: _cannot_rewind(table, gap) - unconfirmed(table),
        uncertainty=_cannot_rewind,
    ),
)
