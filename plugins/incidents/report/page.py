"""Adds an incident to the report of a run that was imported from its logs, or that repeats its faults."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property

from onethrone.checker.history import Op
from onethrone.checker.model.schema import RunOp
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.extension import (
    HistoryExcerpt,
    LeaderAccount,
    PageExtension,
    ReportedRun,
    RunRemark,
    TimelineLayer,
    run_folder,
)
from onethrone.harness.report.outputs.markdown import markdown_table, text
from onethrone.harness.report.page_labels import PageLabels
from onethrone.harness.report.section import HEADER, PageFile, ReportSection, TableBlock
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.imported import imported_of
from onethrone.plugins.incidents.report import page_data
from onethrone.plugins.incidents.report.comparison import SequenceComparison, compare_run_folder
from onethrone.plugins.incidents.report.view import IncidentView, incident_view


def find_changes(run: RunOp, ops: Sequence[Op]) -> list[LeaderChange] | None:
    """Returns the leader changes in imported logs, or None if the history was not imported."""
    return summarize.leader_changes_in_logs(ops) if imported_of(run) else None


class IncidentPage(PageExtension):
    """Makes the page of imported logs about their incident. A run that repeats one only gets a comparison."""

    @cached_property
    def _incident(self) -> IncidentView | None:
        """None unless the history was imported."""
        return incident_view(self.history, self.verdict)

    def _comparison(self) -> SequenceComparison | None:
        folder = run_folder(self.history)
        return compare_run_folder(folder, self.verdict.words) if folder else None

    def excerpt(self) -> HistoryExcerpt | None:
        """Returns the ops around the main gap."""
        if self._incident is None:
            return None
        return HistoryExcerpt(page_data.shown_ops(self._incident, self.verdict.run["ops"]), self._incident.group)

    def sections(self, run: ReportedRun) -> Iterator[ReportSection]:
        """Yields the sections on imported logs, or else the comparison."""
        if self._incident:
            for name, title, rank in ((HEADER, "", 0), ("symptoms", "Symptoms", 150), ("sources", "Files", 190)):
                template = PageFile(__name__, f"sections/{name}.html")
                yield ReportSection(id=name, title=title, rank=rank, template=template, content=self._incident)
            # The table of leader changes already covers all groups, so an empty section replaces the core's.
            yield ReportSection(id="groups", title="")
        elif comparison := self._comparison():
            yield _comparison_section(comparison)

    def layer(self, run: ReportedRun) -> TimelineLayer:
        """Puts the incident's leaders and gaps on the timeline."""
        view, timeline = self._incident, run.timeline
        imported = imported_of(timeline.run) if timeline.run else None
        if view is None or imported is None:
            return TimelineLayer()
        hosts = list(timeline.transitions)
        first = page_data.group_data(view.incident, run.groups[0] if run.groups else None, hosts)
        return TimelineLayer(
            script=PageFile(__name__, "static/incident.js"),
            style=PageFile(__name__, "static/incident.css"),
            data=first | page_data.run_data(view, imported, timeline, run.is_truncated),
            group_data={name: page_data.group_data(view.incident, name, hosts) for name in run.groups[1:]},
        )

    def leaders(self, run: ReportedRun) -> LeaderAccount:
        """Returns the leader changes in the logs, and their most notable outage."""
        if self._incident is None:
            return LeaderAccount()
        return LeaderAccount(changes=self._incident.changes, explanation=self._incident.explanation)

    def relabel(self, run: ReportedRun, labels: PageLabels) -> PageLabels:
        """Uses wall-clock times, and leaves out what only a test can know."""
        if self._incident is None:
            return labels
        return replace(
            labels,
            format_time=self._incident.clock.time,
            counts_faults=False,
            tab="" if self.verdict.impact else "incident",
            whole_run="All logs",
            next_leader=labels.leader if len(self._incident.incident.leaders) > 1 else labels.next_leader,
            search_examples=f"n3, {run.timeline.words.epoch} 2, 10:20, text",
            state_legend=labels.state_legend | {"impaired": "lost, or leadership no longer confirmed"},
            unlisted_guarantees="not checked for imported logs",
            about_title="About this import",
            started="imported",
            length="time covered",
            shows_quorum=False,
            shows_server_ids=False,
        )

    def remark(self) -> RunRemark | None:
        """Compares a run with the incident that it repeats."""
        with warn_on_error(f"{self.history}: cannot compare the run with the original incident"):
            if comparison := self._comparison():
                return RunRemark(str(comparison), {"comparison": comparison.to_dict()})
        return None


def _comparison_section(comparison: SequenceComparison) -> ReportSection:
    headings = ["leader in the incident", "preceding outage", "leader in this run", "preceding outage"]
    table = markdown_table(TableBlock(headings, comparison.rows))
    return ReportSection(
        id="comparison",
        title="Incident",
        rank=50,
        teaser=(comparison.sentence, "See the comparison"),
        template=PageFile(__name__, "sections/comparison.html"),
        content=comparison,
        markdown=["### Comparison with the incident", text(comparison.sentence), table],
    )
