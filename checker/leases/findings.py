"""Collects what a promise of a lease finds, and withdraws what missing data puts in doubt."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from onethrone.checker import services
from onethrone.checker.history import Op
from onethrone.checker.leases.record import LeaseRecord
from onethrone.checker.leases.spans import Span
from onethrone.checker.promises.interface import Promise, Violations, ViolationType
from onethrone.checker.results import VIOLATIONS_MAX, Reason, Result, Violation, withdrawn
from onethrone.checker.run_facts import DISK_LIED, RunFacts

NEVER_MOVED = "the lead never moved from one candidate to another"


class Findings:
    """The violations, limits and doubts of one promise.  It lists the first `VIOLATIONS_MAX` of each.

    Args:
        promise: The promise.
        record: The run.
        facts: The run's faults, and the hosts whose events may be incomplete.
    """

    def __init__(self, promise: Promise, record: LeaseRecord, facts: RunFacts) -> None:
        self.limits: list[Violation] = []
        self._violations = Violations(promise.name)
        self._reasons: list[Reason] = []
        self._record = record
        self._facts = facts
        self._is_liveness = promise.category == "liveness"
        self._gaps = facts.liveness_gaps if self._is_liveness else facts.gaps

    @property
    def has_violations(self) -> bool:
        """Whether an accusation stands."""
        return bool(self._violations.count)

    def describe(
        self,
        kind: ViolationType,
        message: str,
        ops: Sequence[Op],
        servers: Sequence[str],
        time: int,
        span: Span | None = None,
    ) -> Violation:
        """Returns a violation for `accuse` or `excuse`.  The arguments are those of `Violations.add`."""
        promise, code, severity = self._violations.promise, kind.code, kind.severity
        indexes, faults = sorted({op.index for op in ops}), self._record.faults_at(time)
        since, until = span or (None, None)
        return Violation(promise, message, indexes, sorted(servers), faults, time, since, until, code, severity)

    def accuse(self, violation: Violation, doubt: Reason | None = None, rests_on: Sequence[str] = ()) -> None:
        """Records a violation, unless it is in doubt.

        Args:
            violation: From `describe`.
            doubt: What the promise itself has against it.
            rests_on: The hosts whose events must be complete; by default its servers.
        """
        doubt = doubt or self._gap(rests_on or violation.servers)
        if doubt is None and self._is_liveness:
            doubt = services.failure(self._facts.service_exits, violation.time)
        lasted = violation.until if violation.until is not None and not self._is_liveness else violation.time
        if doubt is None and self._facts.after_lost_sync(lasted, -1):
            doubt = DISK_LIED
        if doubt is None:
            self._violations.append(violation)
        else:
            self.doubt(withdrawn(violation, doubt))

    def excuse(self, limit: Violation, doubt: Reason | None) -> bool:
        """Records a limit, unless it is in doubt.  Returns whether it counts."""
        doubt = doubt or self._gap(limit.servers)
        if doubt is not None:
            self.doubt(withdrawn(limit, doubt))
        elif len(self.limits) < VIOLATIONS_MAX:
            self.limits.append(limit)
        return doubt is None

    def doubt(self, reason: Reason) -> None:
        """Records a reason why the promise is unknown."""
        if len(self._reasons) < VIOLATIONS_MAX:
            self._reasons.append(reason)

    def result(self, stats: dict[str, Any], untested: str = "") -> Result:
        """Builds the promise's result, as `Violations.result` does."""
        return self._violations.result(stats, self._reasons, untested)

    def _gap(self, hosts: Sequence[str]) -> Reason | None:
        return next((self._gaps[host] for host in hosts if host in self._gaps), None)
