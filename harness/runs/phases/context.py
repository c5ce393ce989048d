"""The state that the phases of a run share."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from onethrone.checker.model.schema import EarlyStop, RunOp
from onethrone.harness import HarnessError
from onethrone.harness.plan.platform import PlatformTraits
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.activity import Activity, ActivityContext
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.election_rules import ElectionRules, RunWatch
from onethrone.harness.runs.error_text import summarize_errors
from onethrone.harness.runs.member_changes import MemberChanges
from onethrone.harness.runs.scheduling.nemesis_driver import NemesisDriver
from onethrone.harness.systems.interface import System
from onethrone.harness.util.terminal.progress import Progress
from onethrone.harness.workloads.workers import Workload
from onethrone.nemesis.scheduler import UndoFailure

INTERRUPTED = "it was interrupted"
"""Why a run is incomplete after Ctrl-C or a signal."""


@dataclass
class RunContext:
    """Everything that the phases of a run work with, and the problems that they have found so far."""

    plan: Plan
    folder: RunFolder
    progress: Progress
    host_names: Sequence[str]
    """The hosts of all servers, spares and contenders."""
    cluster: ConnectedHosts
    system: System
    platform: PlatformTraits
    rules: ElectionRules
    recorder: Recorder
    monitor: ClusterMonitor
    deployment: Deployment
    run_op: RunOp
    """The value of the history's first op, which describes the run."""
    watch: RunWatch | None
    """Decides when a wait for recovery is over. A schedule without such waits needs none."""
    activities: Sequence[Activity]
    end_by: float = math.inf
    """The `time.monotonic` value by which the schedule should be over, and the final reads should begin."""
    host_problems: dict[str, str] = field(default_factory=dict)
    """For each affected host, the problem with the test setup that kept its server out of elections."""
    undo_failures: list[UndoFailure] = field(default_factory=list)
    """The faults that could not be undone."""
    test_workload_errors: list[str] = field(default_factory=list)
    """The errors of a workload that runs in the test's own process. Only a live cluster has such a workload."""
    workload: Workload | None = None
    """The clients, once they have been created."""
    started_activities: list[Activity] = field(default_factory=list)
    resources: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    """Closed at the very end of the last phase."""
    incomplete_reason: str | None = INTERRUPTED
    """Why the run cannot pass if it ends now. Only a fault phase that ends without errors clears this."""
    stopped_early: EarlyStop | None = None
    """When and why the run skipped its remaining faults, if it did."""
    error_details: str | None = None
    """If an error ended the run, the lines of its message after the first, which include its advice."""

    def __post_init__(self) -> None:
        """Creates the objects that depend on the other fields."""
        self.member_changes = MemberChanges(self.system, self.host_names, self.deployment, self.monitor, self.boot_s)
        self.for_activities = ActivityContext(
            run_op=self.run_op,
            progress=self.progress,
            resources=self.resources,
            cluster=self.cluster,
            deployment=self.deployment,
            monitor=self.monitor,
            recorder=self.recorder,
        )

    @property
    def boot_s(self) -> float:
        """The time that a server may take to restart, in seconds."""
        return self.run_op.boot_deadline_ns / 1e9

    @property
    def servers(self) -> Sequence[str]:
        """The hosts that elect a leader among themselves: the current members, without any contenders."""
        return self.monitor.members.electors

    def why_incomplete(self, driver: NemesisDriver, workload: Workload | None) -> str | None:
        """Returns one line with all errors of the harness that make the run incomplete so far, or None."""
        errors = [failure.message for failure in self.undo_failures]
        errors.extend(driver.errors)
        errors.extend(self.deployment.intake.errors)
        if workload:
            errors.extend(workload.errors)
        errors.extend(self.test_workload_errors)
        errors.extend(error for activity in self.started_activities for error in activity.errors())
        return summarize_errors(errors)

    def record_shutdown(self) -> None:
        """Records the start of the phase `end` in the history, unless the schedule has already done so.

        The checker does not blame the system for servers that stop after this point.
        """
        if self.recorder.phase != "end":
            # The recorder remembers its failure, and the servers must be stopped in any case.
            with contextlib.suppress(HarnessError):
                self.deployment.order.end_setup(self.recorder, self.run_op)
                self.recorder.note("controller", "info", "phase", {"phase": "end"})
