"""The rules of a run whose servers elect a leader among themselves."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.live.watch import ConvergenceWatch, longest_clock_ns
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.util.terminal.progress import Progress

REPORT_LAG_S = 0.15
"""Seconds by which the reports of one host may overtake each other: its server's and its injector's come separately."""


class ServerRules:
    """The `ElectionRules` for servers that elect a leader among themselves."""

    def __init__(self, system: System) -> None:
        self._system = system
        self._profile = system.profile()

    def describe_start(self) -> str:
        """Returns the progress message for waiting for the first leader."""
        return "started the servers; waiting for the first leader"

    def describe_failed_start(self, problem: str) -> str:
        """Returns `problem` unchanged, as the error message for servers that elected no first leader."""
        return problem

    def amend_run_op(self, value: dict[str, Any], plan: Plan, ensemble: Ensemble) -> dict[str, Any]:
        """Returns `value` unchanged."""
        return value

    def create_monitor(
        self, recorder: Recorder, hosts: Sequence[str], spares: Collection[str], run: RunOp, progress: Progress
    ) -> ClusterMonitor:
        """Returns the monitor that tracks who leads on `hosts`, which include the `spares`."""
        return ClusterMonitor(recorder, hosts, run.learners, progress, self._profile.words.epoch, spares=spares)

    def start_contenders(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """Does nothing, because only the servers compete."""

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str | None:
        """Returns None, because the servers have a leader by now, which is all that a run needs."""
        return None

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        """Returns a watch that ends a wait once the servers have converged on one leader."""
        return RunWatch(ConvergenceWatch(self._profile.timing.detect_s, REPORT_LAG_S), recorder, run_op)

    def leader_timeout_s(self, run: RunOp) -> float:
        """Returns the seconds that the servers may take to boot and then elect a leader."""
        return (run.boot_deadline_ns + longest_clock_ns(run)) / 1e9

    def describe_end(self, monitor: ClusterMonitor) -> str | None:
        """Returns a progress message with the number of epochs that had a leader, or None if none had."""
        return f"{plural(monitor.epochs, monitor.epoch_word)} had an established leader" if monitor.epochs else None
