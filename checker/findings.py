"""Collects what a guarantee finds, and decides whether each finding is a violation (docs/checking.md, "Uncertainty").

Every finding passes through this module once. The first rule that applies decides:

1.  If an `Uncertainty` affects its proof, it makes the guarantee inconclusive. This rule skips missed deadlines,
    because `checker.waits` has already allowed for their uncertainties.
2.  If a fault that changed a server's data can explain it, it is listed as that fault's impact
    (`checker.fault_impact`).
3.  If it depends on timing and the timeouts were shortened, it is unconfirmed (`checker.shortened_timeouts`).
4.  If a known limit covers it, it is only listed (`checker.gray_faults`).
5.  Otherwise it is a violation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from onethrone.checker import catalog, fault_impact, gray_faults
from onethrone.checker.facts import dns
from onethrone.checker.facts.fact import Proof
from onethrone.checker.facts.forgetting.changes import DataChange, as_faults
from onethrone.checker.facts.table import Table
from onethrone.checker.impact import describe_causes
from onethrone.checker.interface import ViolationType
from onethrone.checker.results import (
    DATA_FAULT,
    NOT_TESTED,
    UNCONFIRMED,
    VIOLATIONS_MAX,
    Reason,
    Result,
    ViolationRecord,
)
from onethrone.checker.waits import DutyWait


class Findings:
    """Collects and classifies the findings of one guarantee, and builds its `Result`.

    Args:
        table: The table of facts that is being checked.
        guarantee: The name of the guarantee.
        rests_on_timing: Whether a correct system can violate the guarantee if its timeouts are too short.
    """

    def __init__(self, table: Table, guarantee: str, rests_on_timing: bool = False) -> None:
        self._table = table
        self._result = Result(guarantee, True, checked=guarantee not in table.run.unchecked)
        self._is_unconfirmed = rests_on_timing and table.run.speedup != 1 and self._result.checked
        self._may_be_fault_impact = self._result.checked or not catalog.is_liveness(guarantee)
        self.count = 0
        """The number of findings so far, whether or not they count as violations."""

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
        """Creates a finding about a safety guarantee, classifies it, and records it.

        Args:
            kind: One of the guarantee's `violation_types`.
            message: A human-readable description of what happened.
            ops: The indexes of the ops that prove it.
            servers: The hosts involved.
            time: When the guarantee was violated, in ns since the start of the run.
            rests_on: What the proof depends on, besides the presence of its ops.
            leader: See `ViolationRecord.leader`.
            **numbers: The numbers in the message, by name. None values are left out.
        """
        finding = self.new(kind, message, ops, servers, time, **numbers)
        finding.leader = leader
        self.append(finding, ("presence", *rests_on))

    def add_wait(
        self,
        kind: ViolationType,
        message: str,
        ops: Iterable[int],
        wait: DutyWait,
        gray: Collection[dict[str, Any]] = (),
        /,
        **numbers: float | None,
    ) -> ViolationRecord:
        """Records and returns a finding for a wait that missed its deadline even in the best case.

        `gray` lists the gray failures during the wait, which a known limit may match. The other arguments are as for
        `add`.
        """
        finding = self.new(kind, message, ops, wait.duty.hosts, wait.overdue_at, **wait.numbers, **numbers)
        finding.since, finding.until = wait.since, wait.until
        named = {fault["fault"] for fault in gray}
        finding.faults = [*gray, *(fault for fault in finding.faults if fault["fault"] not in named)]
        self.append(finding, (), gray_faults.uncertainty_of_limits(finding, self._table.run, wait.worst_case_until))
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
    ) -> ViolationRecord:
        """Returns a finding without recording it, so that the caller can complete it and pass it to `append`.

        The arguments are as for `add`.
        """
        faults = [fault.fields(time) for fault in self._table.faults_at(time)]
        finding = ViolationRecord(self._result.name, message, sorted(set(ops)), sorted(set(servers)), faults, time)
        finding.code, finding.severity = kind.code, kind.severity
        finding.numbers = {name: number for name, number in numbers.items() if number is not None}
        return finding

    def append(
        self,
        finding: ViolationRecord,
        rests_on: Collection[Proof],
        uncertainty: Reason | None = None,
        causes: Collection[DataChange] = (),
    ) -> None:
        """Records a finding as a violation, or as uncertain, data fault impact, unconfirmed or a known limit.

        Args:
            finding: A finding from `new`.
            rests_on: What its proof depends on. An uncertainty about any of this makes the finding inconclusive.
            uncertainty: A further reason, known only to the guarantee, why the finding may be wrong.
            causes: The data changes that explain the finding, if the guarantee has already determined them.
        """
        table, result = self._table, self._result
        self.count += 1
        self._add_dns_faults(finding)
        if general := table.uncertainty(rests_on, finding.servers, finding.time, finding.until or finding.time):
            self.add_unproven(finding, general.reason)
        elif self._may_be_fault_impact and (causes := causes or fault_impact.causes_of(table, finding)):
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

    def add_unproven(self, finding: ViolationRecord, uncertainty: Reason) -> None:
        """Records a finding that cannot be proved. It makes the result inconclusive, for the given reason."""
        message = f"a possible violation was not counted, because {uncertainty.message}. Observed: {finding.message}"
        self._result.inconclusive.append(Reason(uncertainty.code, message, tuple(finding.servers)))

    def _add_fault_impact(self, finding: ViolationRecord, causes: Iterable[DataChange]) -> None:
        """Records a finding as the impact of data faults.

        This also makes the result inconclusive, unless the server merely forgot its own state.
        """
        finding.faults, finding.explained_by = as_faults(causes), DATA_FAULT
        self._result.fault_impact.append(finding)
        if fault_impact.rule_of(finding) != "forgotten state":
            self.add_unproven(finding, Reason(DATA_FAULT, f"it may have been caused by {describe_causes([finding])}"))

    def _add_dns_faults(self, finding: ViolationRecord) -> None:
        """Adds the DNS faults at the time of a finding, if any, to the finding's message and `faults`."""
        span = (finding.since or finding.time, finding.until or finding.time)
        if causes := {cause["fault"]: cause for cause in dns.causes(self._table, self._table.run.ensemble, *span)}:
            finding.message += f"; at the same time, {dns.describe(causes.values())}"
            active = [causes.pop(fault["fault"], {}) | fault for fault in finding.faults]
            finding.faults = [*active, *causes.values()]

    def result(self, stats: dict[str, Any], reasons: Iterable[Reason] = (), untested: str | None = None) -> Result:
        """Returns the guarantee's result: failed if there is a violation, inconclusive if there is a reason, or passed.

        Args:
            stats: What the guarantee counted and measured.
            reasons: Further reasons why the guarantee is inconclusive.
            untested: Why the run never exercised the guarantee, or None if it did. Ignored if there are findings.
        """
        result = self._result
        result.stats = stats
        result.tested = bool(self.count or not untested)
        result.inconclusive += reasons
        if untested and not result.tested:
            result.inconclusive.append(Reason(NOT_TESTED, untested))
        result.violations.sort(key=lambda violation: violation.time)
        result.more_violations += len(result.violations[VIOLATIONS_MAX:])
        for listed in (result.violations, result.inconclusive, result.unconfirmed, result.known_limits):
            del listed[VIOLATIONS_MAX:]
        if result.violations:
            result.valid = False
        elif result.inconclusive:
            result.valid = "unknown"
        else:
            result.valid = True
        return result
