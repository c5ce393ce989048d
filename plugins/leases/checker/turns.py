"""Tells candidates that take turns from candidates that hold the lease for as long as they can.

A *free handover* is a leader change that nothing forced: the old leader did not crash or stall, and no fault touched it
or the lock service from one lease before its leadership on. A program that takes the lock for each job has many, and a
program that keeps the lock has none.
"""

from __future__ import annotations

from itertools import pairwise

from onethrone.checker.facts import cpu
from onethrone.checker.facts.intervals import Intervals
from onethrone.checker.facts.table import Table, derived
from onethrone.plugins.leases.checker.candidates import lease_of
from onethrone.plugins.leases.checker.leaderships import CandidateLeadership, leaderships


@derived
def free_handovers(table: Table) -> list[CandidateLeadership]:
    """Returns the leaderships that ended in a free handover."""
    return [
        leadership
        for leadership, following in pairwise(leaderships(table))
        if _is_free_handover(table, leadership, following.begun)
    ]


def _is_free_handover(table: Table, leadership: CandidateLeadership, next_begins_at: int) -> bool:
    """Returns True if a leadership ended before the next began, and nothing that we know of forced it to."""
    host, span = leadership.host, (leadership.begun - lease_of(table).duration_ns, next_begins_at)
    if not leadership.lasted <= next_begins_at < table.shutdown_at:
        return False
    exits = (op for op in table.by_host("stopped")[host] if leadership.begun <= op.time <= next_begins_at)
    has_crashed = any(op.value.code != 0 for op in exits)
    return not (has_crashed or faults_on(table, host).touches(*span) or cpu.delays(table, [host], *span))


@derived
def faults_on(table: Table, candidate: str) -> Intervals:
    """Returns when a fault may have affected this candidate or the lock service, but not only other candidates."""
    hosts = {candidate, *table.run.voters}
    return Intervals(
        (fault.since, fault.until)
        for fault in table.faults
        if any(fact.host in hosts and (not fact.peer or fact.peer in hosts) for fact in fault.effects)
    )
