"""Starts the children of runs on this machine, each with its deadlines: for a controller, or for its runner."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.common import exit_codes
from onethrone.harness.plan.schema import Plan
from onethrone.harness.series.child import INTERRUPTED, ChildProcess, exit_reason
from onethrone.harness.series.deadlines import RunDeadlines
from onethrone.harness.series.process import RunProcess

CHECK_OUT = "check.out"
"""The standard output of a run's judge, which reads that of the run."""
BACKOFF_S, BACKOFF_MAX_S = 2.0, 300.0


def backoff_s(failures_in_a_row: int) -> float:
    """Seconds for which a worker pauses after this many failures of the harness."""
    return min(BACKOFF_MAX_S, BACKOFF_S * 2.0 ** min(failures_in_a_row, 10))


class Launcher:
    """Each method takes the folder of a job that has its `JobSpec` there, and raises OSError."""

    name = ""
    """Of the machine; empty for this one."""

    def __init__(self, campaign: Path, plan: CampaignPlan) -> None:
        self._campaign, self._limits = campaign, plan.deadlines

    def run(self, folder: Path, run: Plan, length_s: float) -> ChildProcess:
        """Start a run on hosts, whose schedule is planned to take `length_s`."""
        limits = self._limits
        deadlines = RunDeadlines(length_s, limits.hosts_s, limits.slack_s, limits.check_s, limits.end_s)
        return RunProcess(run, folder, folder, deadlines, report=False, ends_at_standstill=True)  # its judge reports

    def start_check(self, folder: Path, code: int, why: str) -> ChildProcess:
        """Start the judge of a run on hosts that exited with this code; `why` it was stopped, if it was."""
        if why:
            ending = "aborted" if why == INTERRUPTED else "failed"
        elif code in exit_codes.VERDICTS:
            ending = "complete"
        else:
            ending, why = "failed", exit_reason(code, folder)
        argv = ["check-run", str(self._campaign), folder.name, ending, why]
        child = ChildProcess(argv, folder, self._limits.end_s, CHECK_OUT)
        child.allow(self._limits.check_s, "checking")
        return child
