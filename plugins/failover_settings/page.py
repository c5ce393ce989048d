"""Adds the results of the failover settings to a run's report."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.report.extension import PageExtension, ReportedRun
from onethrone.harness.report.section import PageFile, ReportSection


class SettingsPage(PageExtension):
    """Shows whether each setting worked as documented."""

    def sections(self, run: ReportedRun) -> Iterator[ReportSection]:
        """Yields the table of settings."""
        template = PageFile(__name__, "settings.html")
        yield ReportSection(id="settings", title="Settings", rank=100, template=template, content=self.verdict.settings)
