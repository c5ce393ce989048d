"""What happened in each round of a run whose candidates compete for a lease.

A round lasts from the start of one fault on the acting candidate to the start of the next fault:

    fault          |
    n2    act act act act act act act
    n3             :              act act act act
                   |<- takeover ->|<--->| overlap

*   *Takeover* is the time from the fault to the first act of another candidate.  A round in which the old candidate
    kept the lease has none.  That act may be a stale holder's, so the round need not have a change of leader.
*   *Overlap* is the longest time for which two candidates surely acted at once, as the checker found it, whether it is
    a violation or a limit.  It is 0 in most rounds.

A round fails if nobody acted for longer than the bound of `takeover`.  It is *contested*, and not measured, if another
candidate was still acting when the fault began.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from onethrone.checker.history import Op, ordered, read
from onethrone.checker.results import Violation
from onethrone.checker.verdict import check
from onethrone.harness.common.timeline import InjectedFault, Timeline
from onethrone.harness.experiments.failover.rounds import Outcome, Round, RunRounds, all_arrived, fault_name, to_ms
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.changes.takeovers import takeovers_of

HARMLESS_LEASES = 0.1
"""A host that was late by less than this does not spoil a round: takeovers vary by more."""


def read_lease_rounds(folder: Path) -> RunRounds:
    """The rounds of a run.  Raises HistoryError."""
    verdict = check(folder)
    violations = [violation for result in verdict.results for violation in result.violations]
    reader = _LeaseRounds(folder.name, [found for found in (*violations, *verdict.limits) if found.code == "overlap"])
    for op in ordered(read(folder)):
        reader.feed(op)
    return reader.finish()


class _LeaseRounds:
    """One pass over one history."""

    def __init__(self, name: str, overlaps: Sequence[Violation]) -> None:
        self._name, self._overlaps = name, overlaps
        self._timeline = Timeline()
        self._starved: dict[int | str, int] = {}
        """By host that is starved now: since when."""
        self._stalls: list[tuple[int, int]] = []
        self._changes: list[LeaderChange] = []

    def feed(self, op: Op) -> None:
        self._timeline.feed(op)
        if op.f == "starved":
            self._starved.setdefault(op.process, op.time)
        elif op.f == "recovered" and op.process in self._starved:
            since, lease = self._starved.pop(op.process), self._timeline.lease
            late_ns = op.value.get("longest_ns") if isinstance(op.value, dict) else None
            if not (lease and isinstance(late_ns, int) and late_ns < HARMLESS_LEASES * lease.duration_ns):
                self._stalls.append((since, op.time))

    def finish(self) -> RunRounds:
        timeline = self._timeline
        self._stalls += [(since, timeline.now) for since in self._starved.values()]
        self._changes = [takeover.plain() for takeover in takeovers_of(timeline)]
        faults = sorted(timeline.faults.values(), key=lambda fault: fault.since)
        times = [*(fault.took_effect for fault in faults), timeline.shutdown]
        by_fault: dict[str, list[Round]] = {}
        for fault, (start_ns, end_ns) in zip(faults, pairwise(times), strict=True):
            by_fault.setdefault(fault_name(fault.kind, fault.shape), []).append(self._round(fault, start_ns, end_ns))
        return RunRounds(by_fault)

    def _round(self, fault: InjectedFault, start_ns: int, end_ns: int) -> Round:
        rivals = [
            span
            for span, leadership in self._timeline.lease_leaderships.spans()
            if leadership.host not in fault.targets
        ]
        first_ns = next((span.since for span in rivals if span.until > start_ns and span.since < end_ns), None)
        outcome, at_s = self._outcome(fault, start_ns, end_ns, first_ns), round(start_ns / 1e9, 3)
        if outcome != "led":
            return Round(outcome, self._name, at_s, fault=fault.id)
        overlaps_s = [found.numbers["overlap_s"] for found in self._overlaps if start_ns <= (found.since or 0) < end_ns]
        return Round(
            outcome,
            self._name,
            at_s,
            fault=fault.id,
            takeover_ms=None if first_ns is None else to_ms(first_ns - start_ns),
            overlap_ms=1000.0 * max(overlaps_s, default=0),
            change=next((change for change in self._changes if start_ns <= change.until < end_ns), None),
        )

    def _outcome(self, fault: InjectedFault, start_ns: int, end_ns: int, first_ns: int | None) -> Outcome:
        run, end = self._timeline.run, self._timeline.end
        if run is None or run.lease is None or end is None or not all_arrived(end, run):
            return "unknown"
        if fault.outcome != "verified":
            return "not verified"
        if any(since < end_ns and until > start_ns for since, until in self._stalls):
            return "starved"
        if first_ns is not None and first_ns < start_ns:
            return "contested"
        gaps = [(max(since, start_ns), until) for since, until in self._timeline.lease_leaderships.gaps(end_ns)]
        if any(until - since > run.lease.takeover_ns for since, until in gaps):
            return "no leader"
        return "unknown" if first_ns is None and gaps and gaps[-1][1] == end_ns else "led"
