"""The main loop of a campaign, which keeps the time and handles signals. `harness.campaign.control` has its parts.

The controller polls every worker (`harness.campaign.workers`) a few times a second. It never blocks, and keeps only a
short record of each run in memory.

A failure of a real system is shrunk on the ensemble that found it, before that ensemble's next run (`host_shrink`).

The rules:

1.  Every job is in the journal before it starts, and is counted there once (`harness.campaign.journal`).
2.  If the harness keeps failing in a worker's runs, the worker backs off, longer each time, up to `BACKOFF_MAX_S`.
3.  No run starts unless the disk has space for the largest run so far. If the disk fills up anyway, all child processes
    are stopped. The session waits for space until its time is up, unless it had no space to begin with.
4.  Every target gets its first run before a discarded run is rerun. The last runs are shortened to finish in time, and
    skip faults if they fall behind. Whatever is still going later is stopped (`harness.campaign.planning.time_limits`).
5.  A discarded run (`harness.campaign.jobs.host_run`) is rerun with the same seed. The rerun's verdict counts instead.
    If the run may have had a violation, the rerun repeats the faults that led to it (`planning.confirmation`).
6.  A run that the campaign aborted has no verdict, and is the first run of the next session.
7.  Some runs that found an unconfirmed violation with shortened timeouts are rerun with normal timeouts
    (`harness.campaign.jobs.fast_findings`).
8.  Time in which the controller was suspended counts toward no child's deadline.
9.  A new campaign is refused if a first run shows that its target cannot start (`planning.first_runs`).
10. A target's experiments run beside the workers, and their first sweep goes before the labs (`control.experiments`).
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from onethrone.harness.campaign.analysis.totals import TIME_UP, Totals
from onethrone.harness.campaign.control.disk import DiskWatch
from onethrone.harness.campaign.control.dispatcher import JobDispatcher
from onethrone.harness.campaign.control.experiments import CampaignExperiments
from onethrone.harness.campaign.control.recovery import recover
from onethrone.harness.campaign.control.session import CampaignSession, announce
from onethrone.harness.campaign.control.shrinks import ShrinkQueue
from onethrone.harness.campaign.control.supervisor import JobSupervisor
from onethrone.harness.campaign.jobs.remote import RemoteJob, RemoteMachines
from onethrone.harness.campaign.outputs import terminal
from onethrone.harness.campaign.outputs.webhook import Notifier
from onethrone.harness.campaign.planning import forecast
from onethrone.harness.campaign.planning.first_runs import CannotStart, FailedBoot, FirstRuns
from onethrone.harness.campaign.planning.job_plan import pairs_by_target, probes_by_target
from onethrone.harness.campaign.planning.plan import (
    CampaignPlan,
)
from onethrone.harness.campaign.planning.time_limits import (
    ABANDON_CHECKS,
    EXIT,
    INTERRUPT_RUNS,
    KILL,
    STOP,
    SessionClock,
)
from onethrone.harness.campaign.report_process import REPORT_S, ReportProcess
from onethrone.harness.campaign.state import MB, CampaignState
from onethrone.harness.campaign.workers import (
    Worker,
    workers_of,
)
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.runs.series.child import INTERRUPTED, ChildProcess, stop_all
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal import progress

POLL_S = 0.1
STATUS_S = 0.5
HEARTBEAT_S = 30.0


class Controller:
    """Runs one session of a campaign, until its time is up or it has to stop early."""

    def __init__(
        self,
        folder: Path,
        plan: CampaignPlan,
        clock: SessionClock,
        log: Callable[[str], None],
        trust: Trust = NO_TRUST,
        machines: RemoteMachines | None = None,
        *,
        is_new: bool = False,
        failed_boots: Sequence[FailedBoot] = (),
    ) -> None:
        """Locks the campaign for one session. Raises UsageError if another controller has it.

        `failed_boots` count as the first runs of a new campaign.
        """
        self.folder, self.plan = folder, plan
        self._failed_boots = failed_boots
        self._machines = machines or RemoteMachines()
        first_runs = FirstRuns(plan, is_new=is_new)
        self.state = CampaignState(folder, plan, log, trust)
        self._session = CampaignSession(
            folder=folder,
            plan=plan,
            log=log,
            first_runs=first_runs,
            state=self.state,
            workers=workers_of(plan),
            time=clock,
        )
        self._disk, self._shrinks = DiskWatch(self._session), ShrinkQueue(self._session)
        self._supervisor = JobSupervisor(self._session, self._disk, self._shrinks)
        self._experiments = CampaignExperiments(self._session, self._disk)
        self._dispatcher = JobDispatcher(self._session, self._disk, self._shrinks, self._supervisor, self._experiments)
        self._notifier = Notifier(self.state, announce)
        self._report = ReportProcess(self.state)
        self._signals: list[int] = []
        self._signals_seen = 0
        self._heartbeat_at = self._status_at = -math.inf

    def _begin_session(self) -> None:
        """Writes the `session` entry to the journal, and logs what the campaign cannot test.

        The entry includes what cannot be tested, because only the system knows that, and reports do not load systems.
        """
        untestable = forecast.untestable(self.plan)
        self.state.append(
            "session",
            pid=os.getpid(),
            length_s=self._session.time.length_s,
            untestable=msgspec.to_builtins(untestable),
            fault_types=forecast.fault_types(self.plan),
            pairs=pairs_by_target(self.plan),
            probes=probes_by_target(self.plan),
            setups=msgspec.to_builtins(self._experiments.setups),
        )
        self._experiments.record_refusals()
        for target, lacking in untestable.items():
            for line in lacking.reasons:
                self._session.log(f"{target}: the campaign cannot test {line}")

    @property
    def interrupted(self) -> bool:
        """True if Ctrl-C or another terminating signal has arrived during the session."""
        return bool(self._signals)

    def run(self) -> Totals:
        """Runs the session, and returns the campaign's totals.

        Raises:
            CannotStart: A target of a new campaign does not start.
            HarnessError: The journal cannot be written.
        """
        # Signals are only noted, and handled between two polls, so that none interrupts a write to the journal.
        with signals.noted(self._signals):
            try:
                self._begin_session()
                for boot in self._failed_boots:
                    self.state.add_failed_boot(boot)
                recover(self._session)
                if no_room := self._disk.no_room():  # fail at once instead of waiting: the user is still watching
                    self._session.halt(no_room)
                while self._poll():
                    time.sleep(POLL_S)
                self._shrinks.give_up()
            except BaseException as error:  # Ctrl-C, too: no run may outlive us
                if isinstance(error, CannotStart):
                    self._session.stop_reason = error.message.partition("\n")[0]
                self._stop_all_and_wait()
                raise
            finally:
                self._finish()
        return self.state.totals

    def _poll(self) -> bool:
        """Runs one iteration of the main loop. Returns False when the session is done."""
        self._handle_signals()
        self._check_clock()
        self._disk.poll()
        self._experiments.poll()
        self._machines.poll(self._on_machine_change)
        self._session.sweep.note(was_sweeping=any(worker.is_sweeping for worker in self._session.workers))
        for worker in self._session.workers:
            if worker.child is not None:
                self._supervisor.poll(worker)
        # A worker on a remote machine exists only for the duration of its job.
        self._session.workers = [worker for worker in self._session.workers if worker.child or not worker.machine]
        # After the polls, so that a worker whose job has just ended gets the next one in the same iteration.
        self._dispatcher.assign_all()
        self._dispatcher.assign_to_machines(self._machines)
        self._report.poll()
        self._notifier.poll()
        self._show_status()
        # A reason to stop does not end the loop: running jobs still have to be collected and counted.
        is_busy = bool(self._experiments.children) or any(worker.child is not None for worker in self._session.workers)
        return is_busy or not self._session.stop_reason or self._dispatcher.has_follow_ups()

    def _show_status(self) -> None:
        """Updates the terminal's status line with the run counts and the time left, at most every `STATUS_S`."""
        now = self._session.clock.now()
        if now - self._status_at < STATUS_S:
            return
        self._status_at, left_s = now, self._session.time.left_s()
        left = "finishing" if self._session.stop_reason or left_s <= 0 else progress.time_left(about_s=left_s)
        progress.current().update(terminal.status(self.state.totals), round(self._session.time.elapsed_s()), left)

    def _handle_signals(self) -> None:
        """Stops all jobs after the first termination signal, and kills them after a later one. Checks continue."""
        if len(self._signals) > self._signals_seen:
            again, self._signals_seen = self._signals_seen > 0, len(self._signals)
            self._session.stop_reason = INTERRUPTED
            progress.current().print("onethrone: stopping; you can continue later with --resume")  # even with --quiet
            for worker in self._session.workers:
                if worker.child is not None and not worker.is_checking:
                    if again:
                        worker.abandon_job()
                    else:  # also for two signals at a time, such as SIGTERM and SIGHUP when a login session ends
                        worker.child.stop(INTERRUPTED)
            if again:
                for child in self._experiments.children:
                    child.kill()

    def _check_clock(self) -> None:
        """Writes a heartbeat if one is due, and shuts the session down step by step when its time is up."""
        now = self._session.clock.now()
        if now - self._heartbeat_at >= HEARTBEAT_S and not self._disk.is_full:
            self._heartbeat_at = now
            self.state.append("alive", rss_mb=_rss_mb(), free_mb=round(self.state.free() / MB))
        if not self._session.stop_reason and self._session.time.left_s() <= 0:
            # If a lack of space kept runs from starting, the user needs to hear that, and not "time is up".
            is_stuck = self._disk.is_full or (self.state.totals.no_room and self.state.waiting)
            self._session.halt(self.state.totals.no_room if is_stuck else TIME_UP)
        for worker in self._session.workers:
            if worker.child is not None:
                self._shut_down_if_due(worker, worker.child)

    def _shut_down_if_due(self, worker: Worker, child: ChildProcess | RemoteJob) -> None:
        """Stops, kills or abandons the worker's child process, if the session's shutdown has reached that step."""
        clock = self._session.time
        if clock.left_s(ABANDON_CHECKS) <= 0:
            child.stop(INTERRUPTED)
            worker.abandon_job()
        elif not worker.is_checking and clock.left_s(INTERRUPT_RUNS if worker.runs_on_hosts else STOP) <= 0:
            child.stop(INTERRUPTED)
            if clock.left_s(KILL) <= 0:
                child.kill()

    def _on_machine_change(self, name: str, problem: str) -> None:
        """Records and announces that a remote machine is unavailable, or is ready if `problem` is empty."""
        self.state.append("machine", name=name, why=problem)
        announce(f"{name} is unavailable: {problem}" if problem else f"{name} is ready for runs")

    def _finish(self) -> None:
        """Records why the session ended, writes the report, and calls the webhook."""
        self._machines.close()
        no_room = self.state.totals.no_room if self._session.stop_reason == TIME_UP and self.state.waiting else ""
        self.state.end_session(no_room or self._session.stop_reason or "the controller failed")
        # After `end_session`, so that the report and the webhook can say why the session ended.
        with progress.working("writing the report", at_most_s=REPORT_S):
            self._report.finish(self._session.time.left_s(EXIT))
        with progress.working("calling the webhook"):
            self._notifier.finish(self._session.time.left_s(EXIT))
        self.state.close()

    def _stop_all_and_wait(self) -> None:
        """Stops the child processes on this machine, and waits for them. Remote jobs end with their machines."""
        jobs = [worker.child for worker in self._session.workers if isinstance(worker.child, ChildProcess)]
        stop_all([*jobs, *self._experiments.children])


def _rss_mb() -> float:
    pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    return round(pages * os.sysconf("SC_PAGE_SIZE") / MB, 1)
