"""Checks for evidence that a scenario for leases hit its target situation (`checker.conclusions.scenarios`)."""

from __future__ import annotations

from itertools import pairwise

from onethrone.checker.analysis.occurrences import EvidenceCheck, Occurrence
from onethrone.checker.facts.table import Table, derived
from onethrone.checker.history import Op
from onethrone.plugins.leases.checker import leaderships as lease_leaderships


def _lease_failover(occurrence: Occurrence) -> bool:
    """Returns True if a candidate started working as leader, and the previous leader was another candidate."""
    return bool(occurrence.during(_lease_takeovers(occurrence.table)))


@derived
def _lease_takeovers(table: Table) -> list[Op]:
    """Returns the first work report of each leadership that followed another candidate's leadership."""
    firsts = [op for leadership in lease_leaderships.leaderships(table) for op in leadership.work_reports[:1]]
    firsts.sort(key=lambda op: op.time)
    return [op for previous, op in pairwise(firsts) if op.process != previous.process]


EVIDENCE_CHECKS = {
    "lease-failover": EvidenceCheck(_lease_failover, "no other candidate took over the lease"),
}
