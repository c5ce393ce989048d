"""How a run on hosts ended: its verdict, and any failure of the harness."""

from __future__ import annotations

import copy
from dataclasses import dataclass
from typing import Any

import msgspec

from onethrone.checker.model.results import Valid
from onethrone.checker.verdict import Verdict
from onethrone.harness import HarnessError, HostError, Spelling, UsageError
from onethrone.harness.report.formatting import sentence
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.rerun import confirm_command
from onethrone.harness.runs.error_text import first_line
from onethrone.harness.runs.phases.failed_start import NoFirstLeader
from onethrone.harness.util.process import exit_codes


@dataclass(frozen=True)
class RunOutcome:
    """How a run ended. The exit code, the terminal output and the JSON output are all derived from this object."""

    verdict: Verdict
    folder: RunFolder
    failure: str = ""
    """The error that kept the harness from finishing the run. Empty if the run finished."""
    interrupted: bool = False
    """Whether Ctrl-C or a signal ended the run."""
    error: BaseException | None = None
    """The exception that `failure` describes."""
    repair: str = ""
    """One line that says what is still broken on the hosts, and how to fix it. Empty if nothing is broken."""

    @property
    def valid(self) -> Valid:
        """True if the run passed, False if it failed, and "unknown" if it is inconclusive."""
        return self.verdict.valid

    @property
    def hosts_failed(self) -> bool:
        """Whether the run ended early because of an error on a host."""
        return isinstance(self.error, HostError)

    @property
    def headline(self) -> str:
        """The first line of `failure`. Empty if the run finished."""
        return first_line(self.failure)

    def spelled_failure(self, spelling: Spelling) -> str:
        """Returns `failure`, with any options in it written as `spelling` says: as flags, or as Python keywords."""
        if not isinstance(self.error, UsageError | HarnessError):
            return self.failure
        error = copy.copy(self.error)
        error.spell(spelling)
        return str(error)

    @property
    def exit_code(self) -> int:
        """The exit code of `onethrone run`, which also reflects a harness failure or a host that is still broken."""
        if self.repair:  # even after Ctrl-C, because a script must not take a broken host for a clean stop
            return exit_codes.for_verdict(self.valid, failed=True)
        return exit_codes.for_verdict(self.valid, failed=bool(self.failure), interrupted=self.interrupted)

    @property
    def summary(self) -> str:
        """A few lines for the terminal: any harness failure, the verdict, the report's path, and any repair advice."""
        lines = [self.verdict.summary, report_in(self.folder.path) or str(self.folder.path)]
        if self.verdict.unconfirmed:
            lines.insert(1, f"To reproduce it with your normal timeouts: {confirm_command(self.folder.path)}")
        return self.with_failure_and_repair("\n".join(lines))

    def with_failure_and_repair(self, verdict_text: str) -> str:
        """Returns `verdict_text`, preceded by any harness failure and followed by any repair advice."""
        lines = [verdict_text]
        if self.interrupted:
            lines.insert(0, sentence(self.failure, ()))
        elif isinstance(self.error, NoFirstLeader):
            lines.insert(0, f"The cluster did not start: {self.failure}")
        elif self.failure:
            lines.insert(0, f"Onethrone could not finish the run: {self.failure}")
        return "\n".join(filter(None, [*lines, self.repair]))

    def to_json(self) -> dict[str, Any]:
        """Returns the object that `onethrone run --json` prints."""
        document: dict[str, Any] = {
            "valid": self.verdict.valid,
            "summary": self.verdict.summary,
            "cluster_under_test": self.verdict.cluster_under_test,
            "failovers": self.verdict.failovers,
            "failure": self.failure,
            exit_codes.HOSTS_FAILED: self.hosts_failed,
            "repair": self.repair,
            "run": str(self.folder.path),
            "folder": str(self.folder.path),
            "report": report_in(self.folder.path),
            "violations": len(self.verdict.violations),
            "outcome": self.verdict.outcome,
            "warnings": [warning.to_dict() for warning in self.verdict.warning_impact],
            "counts": self.verdict.counts,
            "snapshots": self.verdict.snapshots,
            "low_thresholds": self.verdict.low_thresholds,
            "longest": msgspec.to_builtins(self.verdict.longest),
        }
        document |= self.verdict.brief_parts()
        document["scenarios"] = msgspec.to_builtins(self.verdict.scenarios)
        document["untestable"] = msgspec.to_builtins(self.verdict.untestable)
        return document
