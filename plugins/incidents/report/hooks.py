"""Connects this package to `harness.report`, whose functions take `INCIDENTS` as an argument."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.incident_hooks import ImportedRunReport, IncidentComparison, IncidentHooks
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.report import comparison, page_data, terminal_text
from onethrone.plugins.incidents.report.markdown import incident_markdown
from onethrone.plugins.incidents.report.view import IncidentView, incident_view


class _ImportedRun:
    """Implements `ImportedRunReport` with the view of an incident."""

    def __init__(self, path: Path, verdict: Verdict, incident: IncidentView) -> None:
        self._path = path
        self._verdict = verdict
        self._incident = incident
        self.group = incident.group
        self.explanation = incident.explanation
        self.changes = incident.changes

    def select_ops(self, ops: Iterable[Op], proofs: set[int]) -> Iterable[Op]:
        """Returns the ops to build the page from: those around the main gap, and those in `proofs`."""
        return page_data.within(ops, page_data.shown_ops(self._incident, self._verdict.run["ops"]), proofs)

    def adapt_view(self, view: dict[str, Any], timeline: Timeline, hosts: Sequence[str]) -> dict[str, Any]:
        """Returns the report's template data, with the incident's leaders and gaps in the charts."""
        assert timeline.run is not None
        assert timeline.run.imported is not None
        incident, op_count = self._incident, self._verdict.run["ops"]
        is_truncated = view["run"]["ops"] < op_count
        first, *others = (
            page_data.group_data(incident.incident, name, hosts) for name in view["on_timeline"] or [None]
        )
        groups = [own | other for own, other in zip(view["data"]["groups"], others, strict=True)]
        run_data = page_data.run_data(incident, timeline.run.imported, timeline, is_truncated)
        data = view["data"] | first | {"groups": groups} | run_data
        if is_truncated:
            view["notes"].append(
                "The history is too long for this page, so the timeline shows only part of each server's states."
            )
        return view | {"incident": incident, "comparison": None, "data": data, "run": view["run"] | {"ops": op_count}}

    def markdown(self) -> str:
        """Returns the report on the incident as Markdown."""
        return incident_markdown(self._path, self._verdict, self._incident)


class _Incidents(IncidentHooks):
    """Finds incidents in imported histories, and in the `incident.json` of a run that repeats one."""

    def imported_run(self, path: Path, verdict: Verdict) -> ImportedRunReport | None:
        """Returns the report parts for an imported run, or None if the run was not imported."""
        incident = incident_view(path, verdict)
        return None if incident is None else _ImportedRun(path, verdict, incident)

    def describe_imported_run(self, path: Path, verdict: Verdict) -> str | None:
        """Returns the terminal text for an imported run, or None if it was not imported."""
        return terminal_text.render(path, verdict) or None

    def imported_leader_changes(self, ops: Iterable[Op]) -> list[LeaderChange]:
        """Returns the leader changes in an imported history."""
        return summarize.leader_changes_in_logs(ops)

    def compare_with_incident(self, folder: Path, words: Vocabulary) -> IncidentComparison | None:
        """Compares a run with the incident that it repeats, or returns None if it has none."""
        return comparison.compare_run_folder(folder, words)


INCIDENTS: IncidentHooks = _Incidents()
"""The hooks to pass to `harness.report` for any run that may have been imported, or may repeat an incident."""
