"""Collects what a promise has found, and decides what each finding counts as (docs/checking.md, "Doubts").

Every finding passes through here once.  The first rule that applies decides:

1.  If a `Uncertainty` touches its own proof, it is a reason for unknown.  A wait has allowed for its doubts already.
2.  If a fault that changed a server's data can explain it, it is damage (`checker.facts.forgetting`).
3.  If it rests on timing, and the timeouts were divided, it is unconfirmed (`checker.fast_runs`).
4.  If a known limit covers it, it is only listed (`checker.gray_faults`).
5.  Otherwise it is a violation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker import catalog, gray_faults
from onethrone.checker.facts import dns
from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.forgetting import impact
from onethrone.checker.facts.forgetting.changes import Change, as_faults
from onethrone.checker.facts.table import Table
from onethrone.checker.impact import describe_causes
from onethrone.checker.interface import ViolationType
from onethrone.checker.results import DATA_FAULT, NOT_TESTED, UNCONFIRMED, VIOLATIONS_MAX, Reason, Result, Violation
from onethrone.checker.waits import Wait


class Findings:
    """The findings of the promise with this name, in one table.

    Args:
        table: The table that is judged.
        guarantee: The name of the promise.
        rests_on_timing: Whether a correct system may break the promise if its timeouts are too short.
    """

    def __init__(self, table: Table, guarantee: str, rests_on_timing: bool = False) -> None:
        self._table = table
        self._result = Result(guarantee, True, checked=guarantee not in table.run.unchecked)
        self._is_unconfirmed = rests_on_timing and table.run.speedup != 1 and self._result.checked
        self._may_be_fault_impact = self._result.checked or not catalog.is_liveness(guarantee)
        self.count = 0
        """The number of findings, whatever they count as."""

    def add(
        self,
        kind: ViolationType,
        message: str,
        ops: Iterable[int],
        servers: Iterable[str],
        time: int,
        *,
        rests_on: Collection[Proof] = (),
        leader: str | None = None,
        **numbers: float | None,
    ) -> None:
        """Adds a finding about safety.

        Args:
            kind: One of the promise's `violation_types`.
            message: What happened, for people.
            ops: Indexes of the ops that prove it.
            servers: The hosts involved.
            time: When the promise broke, in nanoseconds of the run.
            rests_on: What the proof needs, besides the presence of its ops.
            leader: See `Violation.leader`.
            **numbers: The numbers in the message.  Those that are None are left out.
        """
        finding = self.new(kind, message, ops, servers, time, **numbers)
        finding.leader = leader
        self.append(finding, ("presence", *rests_on))

    def add_wait(
        self,
        kind: ViolationType,
        message: str,
        ops: Iterable[int],
        wait: Wait,
        gray: Collection[dict[str, Any]] = (),
        /,
        **numbers: float | None,
    ) -> Violation:
        """Adds and returns a mild wait that exceeds its bound.  `gray` are the faults that a known limit may match."""
        finding = self.new(kind, message, ops, wait.duty.hosts, wait.overdue_at, **wait.numbers, **numbers)
        finding.since, finding.until = wait.since, wait.until
        named = {fault["fault"] for fault in gray}
        finding.faults = [*gray, *(fault for fault in finding.faults if fault["fault"] not in named)]
        self.append(finding, (), gray_faults.uncertainty_of_limits(finding, self._table.run, wait.harsh_until))
        return finding

    def new(
        self,
        kind: ViolationType,
        message: str,
        ops: Iterable[int],
        servers: Iterable[str],
        time: int,
        /,
        **numbers: float | None,
    ) -> Violation:
        """Returns a finding for the caller to complete and `append`.  The arguments are those of `add`."""
        faults = [fault.fields(time) for fault in self._table.faults_at(time)]
        finding = Violation(self._result.name, message, sorted(set(ops)), sorted(set(servers)), faults, time)
        finding.code, finding.severity = kind.code, kind.severity
        finding.numbers = {name: number for name, number in numbers.items() if number is not None}
        return finding

    def append(
        self,
        finding: Violation,
        rests_on: Collection[Proof],
        uncertainty: Reason | None = None,
        causes: Collection[Change] = (),
    ) -> None:
        """Applies the rules above.  The promise may add an `uncertainty` of its own, and the `causes` of a missing
        write.
        """
        table, result = self._table, self._result
        self.count += 1
        self._add_dns_faults(finding)
        if general := table.uncertainty(rests_on, finding.servers, finding.time, finding.until or finding.time):
            self.add_unproven(finding, general.reason)
        elif self._may_be_fault_impact and (causes := causes or impact.causes_of(table, finding)):
            self._add_fault_impact(finding, causes)
        elif uncertainty:
            self.add_unproven(finding, uncertainty)
        elif self._is_unconfirmed:
            if not result.unconfirmed:
                self.add_unproven(finding, Reason(UNCONFIRMED, f"the timeouts were shortened {table.run.speedup:g}x"))
            result.unconfirmed.append(finding)
        elif result.checked and gray_faults.apply_limits(finding, table.run):
            result.known_limits.append(finding)
        else:
            result.violations.append(finding)

    def add_unproven(self, finding: Violation, uncertainty: Reason) -> None:
        """Adds a finding whose proof is in doubt, as a reason with the code of that doubt."""
        message = f"a possible violation was not counted, because {uncertainty.message}. Observed: {finding.message}"
        self._result.inconclusive.append(Reason(uncertainty.code, message, tuple(finding.servers)))

    def _add_fault_impact(self, finding: Violation, causes: Iterable[Change]) -> None:
        finding.faults, finding.explained_by = as_faults(causes), DATA_FAULT
        self._result.fault_impact.append(finding)
        if impact.rule_of(finding) != "forgotten state":
            self.add_unproven(finding, Reason(DATA_FAULT, f"it may have been caused by {describe_causes([finding])}"))

    def _add_dns_faults(self, finding: Violation) -> None:
        span = (finding.since or finding.time, finding.until or finding.time)
        if causes := {cause["fault"]: cause for cause in dns.causes(self._table, self._table.run.ensemble, *span)}:
            finding.message += f"; at the same time, {dns.describe(causes.values())}"
            active = [causes.pop(fault["fault"], {}) | fault for fault in finding.faults]
            finding.faults = [*active, *causes.values()]

    def result(self, stats: dict[str, Any], reasons: Iterable[Reason] = (), untested: str = "") -> Result:
        """Returns the promise's result: invalid with a violation, else unknown with a reason, else valid.

        Args:
            stats: What the promise counted and measured.
            reasons: Why else the promise cannot be called valid.
            untested: Why the run never exercised the promise; empty if it did.
        """
        result = self._result
        result.stats, result.tested = stats, bool(self.count or not untested)
        result.inconclusive += [*reasons, *([] if result.tested else [Reason(NOT_TESTED, untested)])]
        result.violations.sort(key=lambda violation: violation.time)
        result.more_violations += len(result.violations[VIOLATIONS_MAX:])
        for listed in (result.violations, result.inconclusive, result.unconfirmed, result.known_limits):
            del listed[VIOLATIONS_MAX:]
        result.valid = False if result.violations else "unknown" if result.inconclusive else True
        return result
