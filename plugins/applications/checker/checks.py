"""What the user's applications add to the verdict."""

from __future__ import annotations

from onethrone.checker.checks import Checks
from onethrone.checker.facts.table import Table
from onethrone.checker.model.schema import RunOp
from onethrone.plugins.applications.checker import (
    application_recovery,
    application_writes,
    downtime,
    switchover_refusals,
)
from onethrone.plugins.applications.checker.run_part import applications_of
from onethrone.plugins.applications.checker.scenario_evidence import EVIDENCE_CHECKS
from onethrone.plugins.applications.checker.verdict_part import ApplicationVerdict
from onethrone.plugins.applications.checker.workers import names_of, untested_services, workers_of


class ApplicationChecks(Checks):
    """Checks that each application keeps its writes, and recovers after a failover."""

    guarantees = (application_writes.GUARANTEE, application_recovery.GUARANTEE, switchover_refusals.GUARANTEE)
    part_type = ApplicationVerdict
    scenario_evidence = EVIDENCE_CHECKS

    def subjects(self, run: RunOp) -> list[str]:
        """Returns the names of the applications."""
        return list(applications_of(run))

    def own_services(self, run: RunOp) -> list[str]:
        """Returns the hosts of the applications."""
        return [entry.host for entry in applications_of(run).values()]

    def part(self, table: Table) -> ApplicationVerdict | None:
        """Measures the downtime of each application."""
        summaries = downtime.summaries(table)
        workers = names_of(table, workers_of(table))
        return ApplicationVerdict(summaries, untested_services(table), workers) if summaries else None
