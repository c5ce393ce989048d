"""The interface through which a report learns about incidents, without importing the code that analyzes them.

A run can involve an incident in two ways: it was imported from the incident's logs, or it repeats the incident's
faults. To report on a run that may do either, pass `plugins.incidents.report.hooks.INCIDENTS`. For a run that cannot,
such as a simulated one, pass `NO_INCIDENTS`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Protocol

from onethrone.checker.history import Op
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.changes.table import ChangeTable
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.results.timeline.timeline import Timeline


class ImportedRunReport(Protocol):
    """The parts of a report that differ for a run that was imported from logs."""

    @property
    def group(self) -> str | None:
        """The group in which the most notable outage happened. None if there are no groups, or no outages."""

    @property
    def explanation(self) -> Explanation:
        """The "What happened" lines for the most notable outage."""

    @property
    def changes(self) -> ChangeTable:
        """The table of leader changes."""

    def select_ops(self, ops: Iterable[Op], proofs: set[int]) -> Iterable[Op]:
        """Returns the ops to build the page from, since logs can span days. It keeps the indexes in `proofs`."""

    def adapt_view(self, view: dict[str, Any], timeline: Timeline, hosts: Sequence[str]) -> dict[str, Any]:
        """Returns the page's view for imported logs, given the view that was built as if for an ordinary run."""

    def markdown(self) -> str:
        """Returns the whole report as Markdown."""


class IncidentComparison(Protocol):
    """The leader changes of an incident, compared with those of a run that repeats it."""

    @property
    def sentence(self) -> str:
        """Says whether the run matches the incident, and how they differ."""

    @property
    def rows(self) -> Sequence[tuple[str, str, str, str]]:
        """For each change, the new leader and the preceding outage: first in the incident, and then in the run."""


class IncidentHooks:
    """Answers a report's questions about incidents. This base class never finds one. Overrides raise HistoryError."""

    def imported_run(self, path: Path, verdict: Verdict) -> ImportedRunReport | None:
        """Returns the report's parts for a history or a run's folder, or None if it was not imported from logs."""
        return None

    def describe_imported_run(self, path: Path, verdict: Verdict) -> str | None:
        """Returns what an imported history shows as plain text, or None if it was not imported from logs."""
        return None

    def imported_leader_changes(self, ops: Iterable[Op]) -> list[LeaderChange]:
        """Returns the leader changes in an imported history, in time order."""
        return []

    def compare_with_incident(self, folder: Path, words: Vocabulary) -> IncidentComparison | None:
        """Compares the run in `folder` with the incident that it repeats. Returns None if it repeats no incident."""
        return None


NO_INCIDENTS = IncidentHooks()
"""The hooks for a run that was not imported and does not repeat an incident."""
