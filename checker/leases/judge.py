"""Judges all promises of a run with a lease (docs/history.md, "The verdict of a lease run")."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from onethrone.checker.inconclusive import NO_FAULT, RunFacts
from onethrone.checker.intervals import FOREVER
from onethrone.checker.leases import fencing_tokens, lease_expiry, mutual_exclusion, takeover
from onethrone.checker.leases.excuses import Excuses
from onethrone.checker.leases.findings import NEVER_MOVED, Findings
from onethrone.checker.leases.leaderships import leaderships_of
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.results import Reason, Result, Violation, seconds


class LeaseOutcome(NamedTuple):
    """What a run with a lease adds to a verdict."""

    results: dict[str, Result]
    """By promise, in the order of `catalog.LEASE_PROMISES`."""
    limits: list[Violation]
    reasons: list[Reason]
    """Why the run tested too little."""


def judge(
    record: LeaseRecord, facts: RunFacts, gaps: Mapping[str, Reason], hindered: Mapping[str, Reason]
) -> LeaseOutcome:
    """Judges a record that has been fed the whole history.

    Args:
        record: The run.
        facts: Its faults.
        gaps: The hosts whose events may be incomplete, from `inconclusive.missing_events`.
        hindered: From `inconclusive.hindered_hosts`.
    """
    leaderships = leaderships_of(record.lease, record.ops)
    excuses = Excuses(record, leaderships)
    overlaps = Findings("mutual-exclusion", record, facts, gaps)
    results = [
        mutual_exclusion.judge(record, leaderships, excuses, overlaps),
        fencing_tokens.judge(record, leaderships, Findings("fencing-tokens", record, facts, gaps)),
        lease_expiry.judge(record, excuses, Findings("lease-expiry", record, facts, gaps)),
        takeover.judge(record, leaderships, Findings("takeover", record, facts, {**hindered, **gaps})),
    ]
    for result in results:
        result.judged = result.judged and result.name not in record.cluster.run.unjudged
    reasons = _vacuity_reasons(record, facts, bool(leaderships))
    if not any(result.judged for result in results):
        reasons.append(Reason("nothing-judged", "no promise is judged"))
    return LeaseOutcome({result.name: result for result in results}, overlaps.limits, reasons)


def _vacuity_reasons(record: LeaseRecord, facts: RunFacts, acted: bool) -> list[Reason]:
    reasons = []
    if not acted:
        reasons.append(Reason("no-leader-ever", "no candidate ever acted"))
    if not sum(facts.verified.values()):
        reasons.append(Reason("no-fault", NO_FAULT))
    elif record.longest_fault_ns < record.lease.duration_ns:
        lengths = f"of {record.lease.duration_s:g} s; the longest took {seconds(record.longest_fault_ns)} s"
        reasons.append(Reason("no-long-fault", f"no fault lasted as long as the lease {lengths}"))
    if acted and not record.lead_moved:
        reasons.append(Reason("lead-never-moved", NEVER_MOVED))
    if record.full_at != FOREVER:
        message = f"the candidates reported too much, so nothing after {seconds(record.full_at)} s was judged"
        reasons.append(Reason("too-many", message))
    return reasons
