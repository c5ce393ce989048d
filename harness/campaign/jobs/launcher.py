"""Starts runs and their check processes on this machine, with deadlines. Used by controllers and by remote runners."""

from __future__ import annotations

import contextlib
from pathlib import Path

from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.child import INTERRUPTED, ChildProcess, exit_reason
from onethrone.harness.runs.series.deadlines import RunDeadlines
from onethrone.harness.runs.series.process import RunProcess, ending_of
from onethrone.harness.runs.series.runner import DEADLINES
from onethrone.harness.util.process import exit_codes

CHECK_OUT = "check.out"
"""The file for the check process's standard output. It is separate because that process reads the run's output."""
BACKOFF_S, BACKOFF_MAX_S = 2.0, 300.0


def backoff_s(failures_in_a_row: int) -> float:
    """Returns the seconds for which a worker pauses after this many consecutive harness failures."""
    return min(BACKOFF_MAX_S, BACKOFF_S * 2.0 ** min(failures_in_a_row, 10))


def own_outcome(folder: Path, why: str) -> JobOutcome | None:
    """Returns the outcome that a run saved before it exited, or None if a separate process has to check the run.

    `why` is the reason for which the run was stopped, if it was. A run cannot know that reason, and takes every signal
    for an abort. If that was wrong, for example because the run hung, its outcome is deleted.
    """
    outcome = outcomes.load(folder)
    if outcome is None or outcome.verdict != "aborted" or why == INTERRUPTED or not ending_of(folder).interrupted:
        return outcome
    with contextlib.suppress(OSError):
        (folder / outcomes.FILE).unlink()
    return None


class JobLauncher:
    """Starts the child processes of a job. Each method takes a job folder that has a `job.json`, and raises OSError."""

    name = ""
    """The name of the machine, which is empty for the local machine."""

    def __init__(self, campaign: Path, plan: CampaignPlan) -> None:
        self._campaign, self._limits = campaign, plan.deadlines

    def run(
        self, folder: Path, run: Plan, length_s: float, end_by: float, *, may_download: bool = False
    ) -> ChildProcess:
        """Starts a run on hosts, whose schedule is planned to take `length_s`.

        The run skips faults if its final reads would otherwise begin after `end_by`, a value of `time.monotonic`.
        A run that `may_download` or build its system gets much longer to prepare its hosts.
        """
        limits = self._limits
        is_slow = may_download or platform_traits(run).provides_hosts  # an installation has its own timeout
        hosts_s = max(limits.hosts_s, DEADLINES.hosts_s) if is_slow else limits.hosts_s
        deadlines = RunDeadlines(length_s, hosts_s, limits.slack_s, limits.check_s, limits.end_s)
        return RunProcess(run, folder, folder, deadlines, in_campaign=True, end_by=end_by)

    def start_check(self, folder: Path, code: int, why: str) -> ChildProcess:
        """Starts the process that checks a run that was killed or hung.

        `code` is the run's exit code, and `why` the reason it was stopped.
        """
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
