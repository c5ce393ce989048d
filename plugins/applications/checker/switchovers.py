"""Finds the planned failovers of a run: the requests to step down that a leader got while no other fault was active."""

from __future__ import annotations

from typing import Final, NamedTuple

from onethrone.checker.facts.faults import RecordedFault
from onethrone.checker.facts.table import Table, derived

IN_FLIGHT_NS: Final = 1_000_000_000
"""A fault can hit a request that was sent this long before it."""


class Switchover(NamedTuple):
    """One request for a planned failover, and what came of it."""

    fault: RecordedFault
    old: str
    """The leader that was asked to step down."""
    new: str | None
    """The first other server that began to lead before `until`, if any."""
    until: int
    """When the next fault began, the failover deadline passed or the run ended, whichever came first, in ns."""

    @property
    def answer(self) -> str:
        """What the step-down command printed, or the error with which it failed. Empty if it did not finish."""
        if self.fault.started is None:
            return next((op.error for op in self.fault.ops if op.error), "")
        evidence = self.fault.started.value.evidence
        own = evidence.get(self.old) if isinstance(evidence, dict) else None
        return str(own.get("answer") or "") if isinstance(own, dict) else ""

    def explains(self, outage_since: int) -> bool:
        """Returns True if the failover took place, and an outage that began at this time belongs to it."""
        return self.new is not None and self.fault.since <= outage_since + IN_FLIGHT_NS < self.until


@derived
def switchovers(table: Table) -> list[Switchover]:
    """Returns the requests for a planned failover, in order. `table` is that of the group that clients write to."""
    wins = sorted((since, fact.host) for fact, extent in table.rows("leads") for since, _ in extent.recorded)
    found = []
    for fault in table.faults:
        if fault.f != "step-down" or not all(other.is_request for other in table.faults_at(fault.since)):
            continue
        asked = [host for host in fault.value.hosts if fault.since in table.when("leads", of=host).recorded]
        if not asked:
            continue
        later = [other.since for other in table.faults if other.since > fault.since]
        until = min(fault.since + table.run.convergence_ns, table.checked_until, *later)
        new = next((host for time, host in wins if fault.since < time < until and host != asked[0]), None)
        found.append(Switchover(fault, asked[0], new, until))
    return found
