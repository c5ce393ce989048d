"""What a run on hosts does in one way among servers, and in another with a lease (`checker.election_kinds`).

The model.  Every run takes the same steps.  It asks its `ElectionRules` at those that differ:

    step                    among servers                         through a lease
    draw the faults         `nemesis.generator`                       `nemesis.lease_generator`, in units of the lease
    start the servers       they are under test                   they are the store, and get their whole bound
    start the candidates    there are none                        the run begins with the first act
    end a wait              when the checker sees convergence     when one candidate acts steadily

The rule.  Code outside this package does not test the kind of election to choose a step.  It may go through
`Profile.candidates`, which is empty among servers.

Example:

    rules = rules_of(system)
    schedule = rules.generate(plan, capabilities, run_value, limits)
    watch = rules.watch(recorder, monitor, run_op)
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Protocol

from onethrone.checker.history import Op
from onethrone.checker.schema import RunOp
from onethrone.checker.watch import Watch
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.deployment import Deployment
from onethrone.nemesis.limits import Limits
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.script import Impossible


class RunWatch:
    """Feeds a `Watch` with `run_op` and whatever the recorder writes after it.  Any thread may ask it about now."""

    def __init__(self, watch: Watch, recorder: Recorder, run_op: Op) -> None:
        self._watch = watch
        self._recorder = recorder
        self._lock = threading.RLock()
        self._ops = deque([run_op])
        recorder.listener = self._ops.append

    def catch_up(self) -> None:
        """Takes in the new ops."""
        with self._lock:
            self._watch.feed([self._ops.popleft() for _ in range(len(self._ops))])

    def outcome(self) -> str:
        """Returns `CONVERGED` or `DEADLINE_PASSED` if a wait is over now; otherwise ""."""
        with self._lock:
            self.catch_up()
            return self._watch.outcome(self._recorder.now())

    def is_late(self) -> bool:
        """Returns whether a fast run has missed a fast bound, and has neither recovered nor missed the user's own."""
        with self._lock:
            self.catch_up()
            return self._watch.is_late(self._recorder.now())

    def describe_deadline(self) -> str:
        """Returns what is still wrong, for a wait that has just ended as `DEADLINE_PASSED`."""
        return self._watch.describe_deadline()


class ElectionRules(Protocol):
    """The steps of a run that depend on the kind of election, for one system."""

    def generate(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any], limits: Limits
    ) -> Schedule:
        """Draws a schedule from the plan's seed.

        Args:
            plan: The plan, with the kinds of fault to draw from and the time limit.
            capabilities: By host, the capabilities that it has.
            run: The value of the op `run`.
            limits: What faults may hit.  The caller removes the faults that still exceed them.

        Raises:
            ScheduleError: The time is too short, or no fault is possible.
        """

    def scenarios(
        self, plan: Plan, capabilities: Mapping[str, Collection[str]], run: Mapping[str, Any]
    ) -> dict[str, Impossible | None]:
        """Returns what each scenario lacks, by its name; None if `draw` can have it.  The arguments are as there."""

    def weaknesses(self, schedule: Schedule, run: Mapping[str, Any]) -> Iterator[str]:
        """Yields a warning for each part of a written schedule that cannot prove anything."""

    def describe_untried(self, generated: Schedule) -> str:
        """Returns a line that names the faults which a default run has and this schedule lacks; "" if it has all."""

    def describe_start(self) -> str:
        """Returns the line of progress for servers that have been started."""

    def describe_failed_start(self, problem: str) -> str:
        """Returns the error for servers that elected no first leader, because of this problem."""

    def start_candidates(self, deployment: Deployment, monitor: ClusterMonitor, deadline_s: float, logs: Path) -> None:
        """Starts the candidates, if there are any, and returns when one of them leads.

        Args:
            deployment: Its servers have a leader.
            monitor: The run's monitor.
            deadline_s: Seconds for starting the processes.
            logs: The run's folder, for errors.

        Raises:
            NoWorkReported: No candidate acted.
            HostError: A host did not start its candidate.
        """

    def objection(self, deployment: Deployment, monitor: ClusterMonitor, history: Path) -> str:
        """Returns why no fault could make this run valid, or "".  Call it just before the first fault."""

    def watch(self, recorder: Recorder, monitor: ClusterMonitor, run_op: Op) -> RunWatch:
        """Returns a watch that listens to the recorder.  Call this right after recording `run_op`, the first op."""

    def leader_timeout_s(self, run: RunOp) -> float:
        """Returns the seconds after which somebody must lead, even if every process has just been started."""

    def describe_end(self, monitor: ClusterMonitor) -> str:
        """Returns a line of progress on who has led; "" if there is nothing to say."""
