"""Keeps a campaign's report up to date from a child process, which may hang or die without harming the campaign."""

from __future__ import annotations

import contextlib
import time

from onethrone.harness.campaign.state import CampaignState
from onethrone.harness.runs.series.child import ChildProcess

REPORT_S = 300.0
"""Deadline for writing the report."""
FINAL_REPORT_MIN_S = 15.0
"""Seconds that the final report gets even if the campaign has no time left."""


class ReportProcess:
    """Writes the report of a running campaign now and then, and once more at the end."""

    def __init__(self, state: CampaignState) -> None:
        self._state = state
        self._child: ChildProcess | None = None
        self._due_at = time.monotonic() + state.plan.report_s

    def poll(self) -> None:
        """Starts a process that rewrites the report if there are new results, at most every `report_s` seconds.

        It never blocks, and starts nothing while the previous process is running.
        """
        if self._child is not None:
            if self._child.poll() is not None:
                self._child = None
        elif self._state.counted and time.monotonic() >= self._due_at:
            self._due_at, self._state.counted = time.monotonic() + self._state.plan.report_s, False
            self._child = self._start("interim", REPORT_S)

    def finish(self, left_s: float) -> None:
        """Kills a report update that is in progress, and waits while a child process writes the final report.

        The process gets `left_s` seconds, but at least `FINAL_REPORT_MIN_S` and at most `REPORT_S`.
        """
        if self._child is not None:
            self._child.kill()
            self._child.wait()
        if final := self._start("final", min(REPORT_S, max(FINAL_REPORT_MIN_S, left_s))):
            final.wait()

    def _start(self, when: str, limit_s: float) -> ChildProcess | None:
        """Starts the process that writes the "interim" or "final" report. Returns None if it cannot be started."""
        folder = self._state.folder
        with contextlib.suppress(OSError):  # the command warns if the last report is missing
            (folder / ".report").mkdir(exist_ok=True)
            child = ChildProcess(["report", str(folder), when], folder / ".report", self._state.plan.deadlines.end_s)
            child.allow(limit_s, "writing the report")
            return child
        return None
