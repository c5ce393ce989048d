"""The steps of a run that depend on the kind of election (`checker.model.election_kinds`).

By default, the servers elect a leader among themselves. In a plug-in's kind of election, other processes may compete
for the leadership, and only use the servers to do so. Those processes are the *contenders*. The plug-in returns a
subclass of `ElectionRules` from `Activity.election_rules`, and `harness.runs.activity.rules_of` selects it.

Example:

    rules = rules_of(system)
    watch = rules.watch(recorder, monitor, run_op)
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any

from onethrone.checker.history import Op
from onethrone.checker.live.recovery_conditions import PendingRestarts
from onethrone.checker.live.watch import ConvergenceWatch, Watch, longest_clock_ns
from onethrone.checker.model.schema import RunOp
from onethrone.checker.text.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.plan.schedule_rules import ScheduleRules
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.schedule import Schedule

REPORT_LAG_S = 0.15
"""Seconds by which the reports of one host may overtake each other: its server's and its injector's come separately."""

type Runner = Callable[[RunFolder, Progress], None]
"""Carries out the plan and the schedule in a run's folder, and writes the history and the logs there."""


class RunWatch:
    """A thread-safe wrapper that feeds a `Watch` with `run_op` and every op that the recorder writes after it."""

    def __init__(self, watch: Watch, recorder: Recorder, run_op: Op) -> None:
        self._watch = watch
        self._recorder = recorder
        self._lock = threading.RLock()
        self._ops = deque([run_op])
        # The recorder only queues the ops. The thread that asks a question does the work of checking them.
        recorder.listener = self._ops.append

    def catch_up(self) -> None:
        """Feeds the watch the ops that were recorded since the last call."""
        with self._lock:
            self._watch.feed([self._ops.popleft() for _ in range(len(self._ops))])

    def outcome(self, needs_replicas: bool = True) -> str:
        """Returns `CONVERGED` or `DEADLINE_PASSED` if the current wait is over, or "". See `Watch.outcome`."""
        with self._lock:
            self.catch_up()
            return self._watch.outcome(self._recorder.now(), needs_replicas)

    def is_late(self) -> bool:
        """Returns True if the cluster has missed a shortened deadline, but may still meet the normal one."""
        with self._lock:
            self.catch_up()
            return self._watch.is_late(self._recorder.now())

    def failing_starts(self) -> tuple[frozenset[str], float]:
        """Returns the servers that still exit at each start, and how many more seconds they have to come up."""
        with self._lock:
            self.catch_up()
            now_ns = self._recorder.now()
            hosts, until_ns = self._watch.failing_starts(now_ns)
            return hosts, max(0.0, (until_ns - now_ns) / 1e9)

    def awaited_restarts(self) -> PendingRestarts | None:
        """Returns the servers that a supervisor has yet to restart, except those that the run has given up on."""
        with self._lock:
            self.catch_up()
            return self._watch.awaited_restarts(self._recorder.now())

    def describe_deadline(self) -> str:
        """Returns what is still wrong, for a wait that has just ended as `DEADLINE_PASSED`."""
        return self._watch.describe_deadline()

    @property
    def alarms(self) -> int:
        """The number of events so far that may be failures, such as a missed deadline or a second leader."""
        return self._watch.alarms

    @property
    def awaited_clients(self) -> list[str]:
        """The names of the user's clients that have yet to recover, if the run is waiting for nothing else."""
        return self._watch.awaited_clients

    @property
    def late_clients(self) -> list[str]:
        """The names of the user's clients that missed their deadline during the wait that ended last."""
        return self._watch.late_clients


class NoContenderLed(UsageError):
    """No contender became leader before the first fault, which points to a mistake in how the system was described."""

    summary = "no contender became leader"
    """A short text for the log."""


class ElectionRules:
    """The steps of a run that depend on the kind of election. These defaults are for an election among servers."""

    def __init__(self, system: System) -> None:
        self.system = system
        self.profile = system.profile()

    def schedules(self, plan: Plan) -> ScheduleRules:
        """Returns the rules that generate and review the plan's schedule."""
        return ScheduleRules(plan, self.system)

    def own_runner(self, plan: Plan, schedule: Schedule) -> Runner | None:
        """Returns what carries out a schedule that does not run on the plan's hosts, or None for any other schedule.

        Raises UsageError if the schedule can run neither way.
        """
        return None

    def describe_start(self) -> str:
        """Returns the progress message to show once the servers have been started."""
        return "started the servers; waiting for the first leader"

    def describe_failed_start(self, problem: str) -> str:
        """Returns the error message for servers that elected no first leader because of `problem`."""
        return problem

    def amend_run_op(self, value: dict[str, Any], plan: Plan, ensemble: Ensemble) -> dict[str, Any]:
        """Returns the value of the `run` op, completed with this kind of election's own fields and deadlines."""
        return value

    def create_monitor(
        self, recorder: Recorder, hosts: Sequence[str], spares: Collection[str], run: RunOp, progress: Progress
    ) -> ClusterMonitor:
        """Returns the monitor that tracks who leads on `hosts`, which include the `spares`."""
        return ClusterMonitor(recorder, hosts, run.learners, progress, self.profile.words.epoch, spares=spares)

    def start_contenders(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """Starts the contenders, if there are any, and returns when one of them leads.

        Args:
            deployment: The run's deployment, whose servers already have a leader.
            monitor: The run's monitor.
            deadline_s: Seconds for starting the processes.
            logs: The run's folder, for errors.

        Raises:
            NoContenderLed: None of them became leader.
            HostError: A host did not start its contender.
        """

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str | None:
        """Returns why the run cannot pass whatever faults follow, or None. Call it just before the first fault."""
        return None

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        """Returns a watch that listens to the recorder.  Call this right after recording `run_op`, the first op."""
        return RunWatch(ConvergenceWatch(self.profile.timing.detect_s, REPORT_LAG_S), recorder, run_op)

    def leader_timeout_s(self, run: RunOp) -> float:
        """Returns the seconds after which somebody must lead, even if every process has just been started."""
        return (run.boot_deadline_ns + longest_clock_ns(run)) / 1e9

    def describe_end(self, monitor: ClusterMonitor) -> str | None:
        """Returns a progress message that summarizes the run's leaders, or None if there is nothing to say."""
        return f"{plural(monitor.epochs, monitor.epoch_word)} had an established leader" if monitor.epochs else None
