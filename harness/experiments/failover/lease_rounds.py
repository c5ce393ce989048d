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

from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from onethrone.checker.history import Op, ordered, read
from onethrone.checker.results import Violation
from onethrone.checker.verdict import check
from onethrone.harness.common.timeline import InjectedFault
from onethrone.harness.experiments.failover.rounds import Round, RoundsReader, RunRounds, to_ms
from onethrone.harness.report.changes.takeovers import takeovers_of

HARMLESS_LEASES = 0.1
"""A host that was late by less than this does not spoil a round: takeovers vary by more."""


def read_lease_rounds(folder: Path) -> RunRounds:
    """The rounds of a run.  Raises HistoryError."""
    verdict = check(folder)
    violations = [violation for result in verdict.results for violation in result.violations]
    overlaps = [found for found in (*violations, *verdict.limits) if found.code == "overlap"]
    return RunRounds(_LeaseRounds(folder.name, list(ordered(read(folder))), overlaps).by_fault())


class _LeaseRounds(RoundsReader):
    """Measures candidates that compete for a lease."""

    def __init__(self, name: str, ops: Sequence[Op], overlaps: Sequence[Violation]) -> None:
        super().__init__(name, ops)
        self._overlaps = overlaps
        self._changes = [takeover.plain() for takeover in takeovers_of(self.timeline)]
        self.harmless_ns = round(HARMLESS_LEASES * self.timeline.lease.duration_ns) if self.timeline.lease else 0

    def spans(self) -> Iterator[tuple[InjectedFault, int, int]]:
        faults = sorted(self.timeline.faults.values(), key=lambda fault: fault.since)
        times = [*(fault.took_effect for fault in faults), self.timeline.shutdown]
        return zip(faults, times, times[1:], strict=False)

    def measure(self, round_: Round, fault: InjectedFault, end_ns: int) -> Round:
        start_ns, leaderships, lease = fault.took_effect, self.timeline.lease_leaderships, self.timeline.lease
        rivals = [span for span, leadership in leaderships.spans() if leadership.host not in fault.targets]
        first_ns = next((span.since for span in rivals if span.until > start_ns and span.since < end_ns), None)
        gaps = [(max(since, start_ns), until) for since, until in leaderships.gaps(end_ns)]
        if first_ns is not None and first_ns < start_ns:
            return replace(round_, outcome="contested")
        if lease and any(until - since > lease.takeover_ns for since, until in gaps):
            return replace(round_, outcome="no leader")
        if lease is None or (first_ns is None and gaps and gaps[-1][1] == end_ns):
            return round_
        overlaps_s = [found.numbers["overlap_s"] for found in self._overlaps if start_ns <= (found.since or 0) < end_ns]
        return replace(
            round_,
            outcome="led",
            takeover_ms=None if first_ns is None else to_ms(first_ns - start_ns),
            overlap_ms=1000.0 * max(overlaps_s, default=0),
            change=next((change for change in self._changes if start_ns <= change.until < end_ns), None),
        )
