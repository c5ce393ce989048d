"""The controller of a campaign: assigns jobs, stops child processes that hang, counts results, and watches the disk.

A *worker* runs one job at a time. Each *ensemble* (a group of hosts in `[hosts] ensembles`) is one worker. An ensemble
that is created on this machine has many workers, and as many of them are active as the machine can handle
(`harness.series.pool`). The controller polls every worker a few times a second. It never blocks, and keeps no history
or outcome in memory after counting it.

With a Dask cluster, each run on one of its machines gets a temporary worker too (`harness.campaign.remote`).

A run takes two child processes: the run itself (a `RunProcess`), and then a check process, which also handles a run
that hung or was killed. One more worker replays and shrinks failures of the built-in server in the simulator.
A failure of a real system is shrunk on the ensemble that found it, before that ensemble's next run (`host_shrink`).

The rules:

1.  Every job is in the journal before it starts, and is counted there once (`harness.campaign.journal`).
2.  If the harness keeps failing in a worker's runs, the worker backs off, longer each time, up to `BACKOFF_MAX_S`.
3.  No run starts unless the disk has space for the largest run so far. If the disk fills up anyway, all child processes
    are stopped. The session waits for space until its time is up, unless it had no space to begin with.
4.  Every target gets its first run before anything is rerun. After that, no run starts that would not finish in
    time. Reruns and the simulator's follow-up jobs get `OVERTIME_S` extra.
5.  A discarded run (`harness.campaign.jobs.host_run`) is rerun with the same seed. The rerun counts instead.
6.  A run that the campaign aborted does not count, and is the first run of the next session.
7.  Some runs that found an unconfirmed violation with shortened timeouts are rerun with normal timeouts
    (`harness.campaign.jobs.fast_findings`).
8.  Time in which the controller was suspended counts toward no deadline, nor toward the length of the session.
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import host_shrink
from onethrone.harness.campaign.analysis.totals import TIME_UP, PendingJob, Totals, quantity
from onethrone.harness.campaign.jobs import follow_up
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.host_run import run_folder
from onethrone.harness.campaign.jobs.launcher import BACKOFF_S, CHECK_OUT, JobLauncher, backoff_s
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import OLD_BATCH, SIMULATOR, SPEC, Job, JobSpec
from onethrone.harness.campaign.outputs import terminal
from onethrone.harness.campaign.outputs.webhook import Notifier
from onethrone.harness.campaign.planning import forecast
from onethrone.harness.campaign.planning.job_plan import LONG_S, extra_s, pairs_by_target, plan_of
from onethrone.harness.campaign.planning.plan import (
    CampaignPlan,
    local_ensembles,
    run_lengths_s,
    spec_of,
)
from onethrone.harness.campaign.planning.rotation import targets_on
from onethrone.harness.campaign.remote.machines import JobLost, Machine, Machines, RemoteJob
from onethrone.harness.campaign.state import MB, CampaignState
from onethrone.harness.formats import durations
from onethrone.harness.plan import speedup, written_schedule
from onethrone.harness.plan.schema import Plan
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.process import exit_codes, signals
from onethrone.harness.process.standstill import RunningClock
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.series.child import INTERRUPTED, ChildProcess, exit_reason, stop_orphans
from onethrone.harness.series.pool import LabPool
from onethrone.harness.series.runner import with_schedule
from onethrone.harness.terminal import progress

POLL_S = 0.1
STATUS_S = 0.5
HEARTBEAT_S = 30.0
DISK_CHECK_S = 1.0
DISK_FULL = "the disk is full"
OVERTIME_S = 900.0
"""Extra seconds for reruns and follow-up jobs after the time is up."""
REPORT_S = 300.0
"""Deadline for writing the report."""
TRIES = 3
"""Maximum number of attempts to check a run, if the check process exits without a result."""
LOSSES_MAX = 3
"""A job that remote machines lost this many times runs locally, since it may be what crashes them."""


@dataclass
class EnsembleState:
    """The state that all workers of one ensemble share."""

    took_s: dict[str, float] = field(default_factory=dict)
    """For each target, how many seconds its last run took on this ensemble."""
    shrinking_s: float = 0.0
    """The time that all shrinks on these hosts took in this session."""
    out_of_time: bool = False
    """True if no further run would finish before the end of the session."""
    backoff_until: float = 0.0
    failures_in_a_row: int = 0
    """Number of consecutive runs in which the harness failed."""


@dataclass
class Worker:
    """A slot that runs one job at a time. Its name is that of its ensemble, or "simulator"."""

    name: str
    shared: EnsembleState = field(default_factory=EnsembleState)
    pool: LabPool | None = None
    """The pool that limits parallel labs, if the worker's hosts are created on this machine."""
    machine: Machine | None = None
    """The remote machine that runs the worker's only job, or None for a local worker."""
    child: ChildProcess | RemoteJob | None = None
    pending: PendingJob | None = None
    is_checking: bool = False
    started_at: float = 0.0
    budget_s: float = 0.0
    """Seconds that the worker's current shrink on hosts may take."""
    tries: int = 0

    @property
    def has_hosts(self) -> bool:
        """True for every worker except the simulator."""
        return self.name != SIMULATOR

    def takes_runs(self, now: float) -> bool:
        """Returns True if the worker has hosts, and is not backing off at the time `now`."""
        return self.has_hosts and now >= self.shared.backoff_until

    @property
    def runs_on_hosts(self) -> bool:
        """True if the child process is a run. Any other child can be restarted without losing work."""
        return self.pending is not None and self.pending.job.is_run and not self.is_checking


class Controller:
    """Runs one session of a campaign, until its time is up or it has to stop early."""

    def __init__(
        self,
        folder: Path,
        plan: CampaignPlan,
        length_s: float,
        log: Callable[[str], None],
        trust: Trust = NO_TRUST,
        scheduler: str = "",
    ) -> None:
        """Lock the campaign for a session of `length_s` seconds. Raises UsageError if another controller has it."""
        self.folder = folder
        self.plan = plan
        self._log = log
        self._length_s = length_s
        self._run_lengths_s = run_lengths_s(plan)
        self._launcher = JobLauncher(folder, plan)
        self._machines = Machines(scheduler, folder, plan, self._on_machine_change)
        self.state = CampaignState(folder, plan, log, trust)
        self._clock = RunningClock()
        self._notifier = Notifier(self.state, _announce)
        self._started_at = self._clock.now()
        self._stop_reason = ""
        """Why no more runs are started. Empty while the session still starts runs."""
        self._signals = self._signals_seen = 0
        self._disk_full = False
        self._heartbeat_at = self._status_at = self._disk_checked_at = -math.inf
        self._report: ChildProcess | None = None
        self._report_at = self._clock.now() + plan.report_s
        self.workers = [*_workers_on_hosts(plan), Worker(SIMULATOR)]

    def _begin_session(self) -> None:
        """Writes the `session` entry to the journal, and logs what the campaign cannot test.

        The entry includes what cannot be tested, because only the system knows that, and reports do not load systems.
        """
        untestable = forecast.untestable(self.plan)
        self.state.append(
            "session",
            pid=os.getpid(),
            length_s=self._length_s,
            untestable=msgspec.to_builtins(untestable),
            fault_types=forecast.fault_types(self.plan),
            pairs=pairs_by_target(self.plan),
        )
        for target, lacking in untestable.items():
            for line in lacking.reasons:
                self._log(f"{target}: the campaign cannot test {line}")

    def run(self) -> Totals:
        """Runs the session, and returns the campaign's totals. Raises HarnessError if the journal cannot be written."""
        self._started_at = self._clock.now()
        with self._signals_handled():
            try:
                self._begin_session()
                self._recover()
                if no_room := self._no_room():  # fail at once instead of waiting: the user is still watching
                    self._halt(no_room)
                while self._poll():
                    time.sleep(POLL_S)
                self._give_up_shrinking()
            except BaseException:  # Ctrl-C, too: no run may outlive us
                self._stop_all_and_wait()
                raise
            finally:
                self._finish()
        return self.state.totals

    # ---- main loop -------------------------------------------------------------------------------------------------

    def _poll(self) -> bool:
        """Runs one iteration of the main loop. Returns False when the session is done."""
        self._handle_signals()
        self._check_clock()
        if self._clock.now() - self._disk_checked_at >= DISK_CHECK_S:
            self._check_disk()
        self._machines.poll()
        for worker in self.workers:
            if worker.child is not None:
                self._poll_child(worker)
        # A worker on a remote machine exists only for the duration of its job.
        self.workers = [worker for worker in self.workers if worker.child or not worker.machine]
        self._assign_all()
        self._assign_to_machines()
        self._write_report()
        self._notifier.poll()
        self._show_status()
        is_busy = any(worker.child is not None for worker in self.workers)
        return is_busy or not self._stop_reason or self._follow_ups_left()

    def _show_status(self) -> None:
        """Updates the terminal's status line with the run counts and the time left, at most every `STATUS_S`."""
        now = self._clock.now()
        if now - self._status_at < STATUS_S:
            return
        self._status_at, elapsed_s = now, now - self._started_at
        if not self._stop_reason:
            left = progress.time_left(about_s=max(1.0, *map(self._busy_for_s, self.workers)))
        elif self._follow_ups_left() or (self._is_overtime() and any(worker.child for worker in self.workers)):
            left = f"finishing, {progress.time_left(at_most_s=self._length_s + OVERTIME_S - elapsed_s)}"
        else:
            left = "finishing"
        progress.current().update(terminal.status(self.state.totals), round(elapsed_s), left)

    def _busy_for_s(self, worker: Worker) -> float:
        """Estimates the seconds until the worker is done. A worker with hosts is done when no further run fits."""
        job = worker.pending.job if worker.pending else None
        if job is None or not job.is_run:
            return 0.0 if not worker.has_hosts or worker.shared.out_of_time else self._left_s()
        run_s = worker.shared.took_s.get(job.target) or self._run_lengths_s.get(job.target, 0.0) + OVERHEAD_S
        rest_s = max(0.0, worker.started_at + run_s - self._clock.now())
        return rest_s if self._left_s() - rest_s < run_s else self._left_s()

    def _handle_signals(self) -> None:
        """Stops all jobs after the first termination signal, and kills them after a later one. Checks continue."""
        if self._signals > self._signals_seen:
            again, self._signals_seen = self._signals_seen > 0, self._signals
            self._stop_reason = INTERRUPTED
            progress.current().print("onethrone: stopping; you can continue later with --resume")  # even with --quiet
            for worker in self.workers:
                if worker.child is not None and not worker.is_checking:
                    if again:
                        worker.child.kill()
                    else:  # also for two signals at a time, such as SIGTERM and SIGHUP when a login session ends
                        worker.child.stop(INTERRUPTED)

    def _check_clock(self) -> None:
        """Writes a heartbeat if one is due, and enforces the session's time limits.

        When the time is up, no more runs start. When the overtime has passed too, follow-up jobs are stopped.
        """
        now = self._clock.now()
        if now - self._heartbeat_at >= HEARTBEAT_S and not self._disk_full:
            self._heartbeat_at = now
            self.state.append("alive", rss_mb=_rss_mb(), free_mb=round(self.state.free() / MB))
        if not self._stop_reason and now - self._started_at >= self._length_s:
            is_stuck = self._disk_full or (self.state.totals.no_room and self.state.waiting)
            self._halt(self.state.totals.no_room if is_stuck else TIME_UP)
        if self._stop_reason == TIME_UP and now - self._started_at >= self._length_s + OVERTIME_S:
            for worker in self.workers:
                if worker.child is not None and worker.pending is not None and not worker.pending.job.is_run:
                    worker.child.stop("the campaign's time is up")

    def _poll_child(self, worker: Worker) -> None:
        """Checks whether the worker's job has exited or was lost by a remote machine, and handles that."""
        assert worker.child is not None
        try:
            code = worker.child.poll()
        except JobLost as error:
            self._on_lost(worker, str(error))
            return
        if code is not None:
            child, worker.child = worker.child, None
            self._check_disk()
            is_disk = self._disk_full and (code not in exit_codes.VERDICTS or not worker.runs_on_hosts)
            self._on_exit(worker, code, child.why or (DISK_FULL if code and is_disk else ""))

    def _on_lost(self, worker: Worker, why: str) -> None:
        """Records that a remote machine returned no result for the worker's job, and queues the job again."""
        pending, worker.pending, worker.child = worker.pending, None, None
        assert pending is not None
        self.state.append("lost", id=pending.job.id, why=why)
        self.state.waiting.append(pending)
        self._log(f"{pending.job.id}  no result from {(worker.machine or self._launcher).name}, rerunning: {why}")

    def _on_machine_change(self, name: str, problem: str) -> None:
        """Records and announces that a remote machine is unavailable, or is ready if `problem` is empty."""
        self.state.append("machine", name=name, why=problem)
        _announce(f"{name} is unavailable: {problem}" if problem else f"{name} is ready for runs")

    def _halt(self, why: str, details: str = "") -> None:
        """Stops starting new runs, and keeps `why` as the stop reason. Logs `details` instead of `why`, if given."""
        if not self._stop_reason:
            self._stop_reason = why
            self._log(f"not starting any more runs: {details or why}")

    # ---- assigning jobs --------------------------------------------------------------------------------------------

    def _assign_all(self) -> None:
        """Gives a job to each idle worker, as far as its pool allows. Workers that have waited longest go first."""
        running = Counter(worker.pool for worker in self.workers if worker.child is not None)
        idle = [worker for worker in self.workers if worker.child is None]
        for worker in sorted(idle, key=lambda each: each.started_at):
            if worker.pool is None or worker.pool.has_room(running[worker.pool]):
                self._assign(worker)
                if worker.pool is not None and worker.child is not None:
                    running[worker.pool] += 1
                    worker.pool.started()

    def _assign_to_machines(self) -> None:
        """Gives a run to each remote machine with spare capacity. The ensembles that it can create take turns."""
        if not any(machine.has_room for machine in self._machines):
            return
        models = {each.name: each for each in self.workers if each.pool}
        for machine in self._machines:
            for model in sorted(models.values(), key=lambda each: self.state.totals.assigned.get(each.name, 0)):
                if machine.has_room:
                    worker = Worker(model.name, EnsembleState(model.shared.took_s), machine=machine)
                    self._assign(worker)
                    if worker.child:
                        self.workers.append(worker)

    def _assign(self, worker: Worker) -> None:
        """Starts the next job on an idle worker, if there is one: a waiting job, else a shrink, else a new run."""
        now = self._clock.now()
        waiting = next((pending for pending in self.state.waiting if self._is_ready(pending, worker, now)), None)
        if waiting is not None:
            self.state.waiting.remove(waiting)
            self._start(worker, waiting)
        elif not (self._stop_reason or self.state.totals.no_room) and worker.takes_runs(now):
            shrinks = [
                each for each in self._waiting_shrinks() if each.job.worker == worker.name and not worker.machine
            ]
            if shrinks and not self.state.in_first_round(worker.name) and not self._is_shrinking(worker.name):
                self._start_shrinking(worker, shrinks)
            else:
                self._start_next_run(worker)

    def _waiting_shrinks(self) -> list[PendingJob]:
        """Returns the waiting jobs that shrink a failure on hosts."""
        return [pending for pending in self.state.waiting if pending.job.shrinks_on_hosts]

    def _is_shrinking(self, ensemble: str) -> bool:
        """Returns True if a worker of this ensemble is shrinking a failure.

        Only one failure is shrunk at a time, since the result may make shrinking the next one unnecessary.
        """
        return any(
            each.name == ensemble and each.pending and each.pending.job.shrinks_on_hosts for each in self.workers
        )

    def _start_shrinking(self, worker: Worker, waiting: list[PendingJob]) -> None:
        """Starts shrinking the most urgent waiting failure on the worker's hosts, or records why it is skipped."""
        totals = self.state.totals
        pending = min(waiting, key=lambda each: host_shrink.urgency(each.job, totals))
        self.state.waiting.remove(pending)
        share_s = self.plan.shrink.share * self._length_s - worker.shared.shrinking_s
        targets = len({each.job.target for each in waiting})
        budget_s = host_shrink.budget_s(pending.job, totals, self.plan, min(share_s, self._left_s()), targets)
        if skipped := host_shrink.reason_to_skip(pending.job, totals, self.plan, budget_s):
            self.state.count_host_shrink(pending.job, skipped)
        else:
            self._log(f"{pending.job.id}  reproducing and shrinking the failure, for up to {durations.text(budget_s)}")
            worker.budget_s = budget_s
            self._start(worker, pending)

    def _give_up_shrinking(self) -> None:
        """If the time is up, records the waiting shrinks as skipped. After any other stop, they wait for `--resume`."""
        if self._stop_reason != TIME_UP:
            return
        for pending in self._waiting_shrinks():
            skipped = host_shrink.reason_to_skip(pending.job, self.state.totals, self.plan, 0.0)
            assert skipped is not None
            self.state.count_host_shrink(pending.job, skipped)

    def _start_next_run(self, worker: Worker) -> None:
        """Plans and starts a new run that fits into the remaining time.

        Stops starting runs if the disk budget is used up, or if no ensemble has time for another run.
        """
        expected_s = {each.name: self._expected_s(worker, each.name) for each in targets_on(self.plan, worker.name)}
        too_long = {target for target in expected_s if expected_s[target] > self._left_s()}
        worker.shared.out_of_time = too_long == expected_s.keys()
        if not worker.shared.out_of_time:
            if over_budget := self.state.over_budget():
                self._halt(over_budget)
            else:
                hurried = {target for target in expected_s if expected_s[target] + LONG_S > self._left_s()}
                self._start(worker, self.state.next_run(worker.name, too_long, hurried))
        elif all(not other.has_hosts or (other.shared.out_of_time and not other.child) for other in self.workers):
            needs_s, left_s = round(min(expected_s.values(), default=0)), max(0, round(self._left_s()))
            needs, left = durations.text(needs_s), durations.text(left_s)
            self._halt(TIME_UP, f"the next run would take about {needs}, and the campaign has only {left} left")

    def _expected_s(self, worker: Worker, target: str) -> float:
        """Estimates the seconds that a run of the target takes on this worker.

        Returns 0 until every target has had its first run, because first runs start however little time is left.
        """
        took_s = worker.shared.took_s.get(target, 0.0)
        if self.state.in_first_round(worker.name):
            return 0.0
        return max(took_s, self._run_lengths_s[target] + (0 if took_s else OVERHEAD_S))

    def _left_s(self) -> float:
        """Returns the seconds until the session's time is up."""
        return self._started_at + self._length_s - self._clock.now()

    def _is_ready(self, pending: PendingJob, worker: Worker, now: float) -> bool:
        """Returns True if this worker may start the waiting job now."""
        job = pending.job
        if self._disk_full or (self.state.totals.no_room and not pending.exited):
            return False
        if worker.machine and (not job.is_run or pending.exited or pending.losses >= LOSSES_MAX):
            return False
        if job.is_run:
            here = worker.name == job.worker
            if self._stop_reason:
                may_start = bool(job.is_repeat or pending.losses) and self._is_overtime()
            else:
                may_start = not (here and job.is_repeat and self.state.in_first_round(worker.name))
            return here and (pending.exited or (may_start and now >= worker.shared.backoff_until))
        return not worker.has_hosts and not job.shrinks_on_hosts and self._stop_reason in ("", TIME_UP)

    def _follow_ups_left(self) -> bool:
        """Returns True if the session is in overtime, and a rerun, a check or a simulator job is still waiting."""
        return self._is_overtime() and any(
            pending.job.is_repeat
            or pending.losses
            or (pending.exited if pending.job.is_run else not pending.job.shrinks_on_hosts)
            for pending in self.state.waiting
        )

    def _is_overtime(self) -> bool:
        """Returns True if the time is up for new runs, but not yet for reruns and follow-up jobs."""
        return self._stop_reason == TIME_UP and self._clock.now() - self._started_at < self._length_s + OVERTIME_S

    # ---- a job -----------------------------------------------------------------------------------------------------

    def _start(self, worker: Worker, pending: PendingJob, *, check_only: bool = False) -> None:
        """Starts the job's child process, or the check process if the job is a run that has already exited.

        If the disk is full, the job goes back into the queue instead.
        """
        job = pending.job
        worker.pending = pending
        self._check_disk()
        if self._disk_full:
            self._postpone(worker)
            return
        worker.is_checking = check_only or (pending.exited and job.is_run)
        if not check_only:
            worker.started_at = self._clock.now()
        folder = self.folder / "runs" / job.id if job.is_run else self.folder / "failures" / job.group / job.kind
        try:
            folder.mkdir(parents=True, exist_ok=True)
            if worker.is_checking:
                worker.child = self._launcher.start_check(folder, pending.code, pending.why)
            else:
                worker.child = self._child(worker, job, folder)
        except OSError as error:
            self._failed_to_start(worker, pending, error)
            return
        if not worker.is_checking:
            where = {"on": worker.machine.name} if worker.machine else {"pid": worker.child.pid}
            self.state.append("begin", id=job.id, **where)

    def _child(self, worker: Worker, job: Job, folder: Path) -> ChildProcess | RemoteJob:
        """Writes the job's input files, and starts and returns its child process or remote job. Raises OSError."""
        if not job.is_run:
            return self._follow_up(worker, job, folder)
        (folder / SPEC).write_bytes(msgspec.json.encode(JobSpec(job)))
        launcher = worker.machine or self._launcher
        return launcher.run(folder, *self._run_plan(job, folder))

    def _follow_up(self, worker: Worker, job: Job, folder: Path) -> ChildProcess:
        """Starts the child process that replays or shrinks a failure, and sets its deadline."""
        limits = self.plan.deadlines
        if job.shrinks_on_hosts:
            budget_s = worker.budget_s - host_shrink.RUN_MIN_S
            deadline_s, step = worker.budget_s - host_shrink.HEALING_S, "shrinking"
        else:
            shutil.rmtree(follow_up.shrunk_folder(self.folder, job), ignore_errors=True)
            budget_s, step = limits.shrink_s, job.kind
            # After its search, `shrink` still has to save the result.
            deadline_s = limits.replay_s if job.kind == "replay" else budget_s + 2 * limits.slack_s
        argv = follow_up.arguments(job, self.folder, budget_s, self._labs_to_shrink(worker))
        child = ChildProcess(argv, folder, limits.end_s)
        child.allow(deadline_s, step)
        return child

    def _labs_to_shrink(self, worker: Worker) -> int:
        """Returns how many labs a shrink may use in parallel: one, plus half of the labs that are running.

        The pool adapts to the extra load by starting fewer runs. A pool with a fixed size would not, so then the result
        is 1.
        """
        if worker.pool is None or self.plan.hosts.jobs:
            return 1
        return 1 + sum(each.pool is worker.pool and each.child is not None for each in self.workers) // 2

    def _run_plan(self, job: Job, folder: Path) -> tuple[Plan, float]:
        """Returns the plan of the job's run, and the length of its schedule in seconds. Raises OSError."""
        run = plan_of(self.plan, job)
        if job.confirms:
            return self._confirmation_plan(run, job, folder)
        return run, self._run_lengths_s[job.target] + extra_s(self.plan, job)

    def _confirmation_plan(self, run: Plan, job: Job, folder: Path) -> tuple[Plan, float]:
        """Returns the plan and length in seconds of a rerun that confirms a violation with normal timeouts.

        Stretches the original run's schedule to the normal timeouts, and saves it in `folder`. Raises OSError.
        """
        fast_job = self.state.totals.confirmations.open[job.confirms].job
        fast = run.with_key(speedup.KEY, self.plan.target(fast_job.target).speedup or 1.0)
        try:
            schedule = speedup.stretched(written_schedule.load(self.folder / job.run / "schedule.json"), fast, 1.0)
        except UsageError as error:
            raise OSError(errno.EINVAL, error.message) from None
        schedule.save(file := folder.absolute() / "schedule.json")
        return with_schedule(run.with_key(speedup.KEY, 1.0), str(file)), schedule.expected_s

    def _failed_to_start(self, worker: Worker, pending: PendingJob, error: OSError) -> None:
        """Counts a job whose process could not be started as a harness failure, or requeues it if the disk is full."""
        self._check_disk()
        if self._disk_full:
            self._postpone(worker)
            return
        pending.exited, pending.code = True, exit_codes.HARNESS_FAILED
        pending.why = f"the process could not be started: {error.strerror}"
        if pending.job.shrinks_on_hosts:
            self._count_shrink(worker, pending.job, pending.why)
        else:
            problem = self._problem(pending.job, pending.why)
            self._count(worker, JobOutcome(inconclusive=1, harness=[problem], lost=worker.runs_on_hosts))

    def _on_exit(self, worker: Worker, code: int, why: str) -> None:
        """Handles the exit of a worker's child process. `why` is the reason it was stopped, or empty if it was not."""
        pending = worker.pending
        assert pending is not None
        job = pending.job
        folder = self.folder / "runs" / job.id
        if why == DISK_FULL and not worker.runs_on_hosts:
            self._postpone(worker)
            return
        if job.is_run and not job.confirms:
            worker.shared.took_s[job.target] = self._clock.now() - worker.started_at - extra_s(self.plan, job)
        if worker.is_checking:
            self._on_check_exit(worker, pending, folder, code, why)
        else:
            self.state.append("end", id=job.id, code=code, why=why)
            if code < 0 and job.worker != SIMULATOR:
                self._wait_for_healing(job)
            if job.is_run:
                self._on_run_exit(worker, pending, folder)
            elif job.shrinks_on_hosts:
                self._on_shrink_exit(worker, job, code, why)
            else:
                worker.pending = None
                if why != INTERRUPTED:  # otherwise the next session starts it again
                    self.state.count_follow_up(job, code, why)

    def _on_run_exit(self, worker: Worker, pending: PendingJob, folder: Path) -> None:
        """Counts a run that has exited if it already has an outcome, and otherwise starts its check process."""
        if outcome := outcomes.load(folder):  # a remote machine has already checked the run
            self._count(worker, outcome)
        else:
            self._start(worker, pending, check_only=True)

    def _on_check_exit(self, worker: Worker, pending: PendingJob, folder: Path, code: int, why: str) -> None:
        """Counts the checked run. If the check left no outcome, retries it, or counts the run as inconclusive."""
        worker.tries += 1
        if outcome := outcomes.load(folder):
            self._count(worker, outcome)
        elif worker.tries < TRIES and not why:  # retry, since the history may contain a violation
            self._start(worker, pending, check_only=True)
        else:
            problem = self._problem(
                pending.job, f"the run could not be checked: {why or exit_reason(code, folder, CHECK_OUT)}"
            )
            self._count(worker, JobOutcome(inconclusive=1, harness=[problem]))

    def _wait_for_healing(self, job: Job, silent_s: float = 0.0) -> None:
        """Pauses the ensemble of a killed job until its hosts have cleaned up by themselves.

        The injectors heal their hosts after `heal_after_s` without contact, and stop the servers after twice that time.
        `silent_s` is how much of that time has already passed. Hosts that were created for the job need no pause.
        """
        for worker in self.workers:
            if worker.name == job.worker and not spec_of(self.plan, worker.name).provisioned:
                worker.shared.backoff_until = self._clock.now() + 2 * self.plan.heal_after_s + BACKOFF_S - silent_s

    def _on_shrink_exit(self, worker: Worker, job: Job, code: int, why: str) -> None:
        """Stops any runs that a shrink on hosts left behind, and counts the shrink's result."""
        stop_orphans(follow_up.shrunk_folder(self.folder, job), 0.0)  # a killed shrink leaves its run behind
        failed = not why and code not in exit_codes.VERDICTS
        logs = self.folder / "failures" / job.group / job.kind
        self._count_shrink(worker, job, exit_reason(code, logs) if failed else "")

    def _count_shrink(self, worker: Worker, job: Job, error: str) -> None:
        """Records the result and duration of a shrink on hosts, and frees the worker. `error` is why it failed."""
        took_s, worker.pending = self._clock.now() - worker.started_at, None
        worker.shared.shrinking_s += took_s
        interrupted = self._stop_reason not in ("", TIME_UP)
        result = host_shrink.result_of(job, self.state.totals, self.folder, took_s, error, interrupted=interrupted)
        self.state.count_host_shrink(job, result)

    def _count(self, worker: Worker, outcome: JobOutcome) -> None:
        """Count a finished run, and back off if the harness failed in it."""
        pending, worker.pending = worker.pending, None
        assert pending is not None
        worker.tries = 0
        self.state.count(pending.job, outcome)
        if worker.pool is not None:
            worker.pool.finished(outcome.starved)
        if pending.job.is_run:
            shared = worker.shared
            if not outcome.harness or outcome.failed:
                shared.failures_in_a_row = 0
            elif worker.started_at >= shared.backoff_until or not shared.failures_in_a_row:
                # Parallel runs that fail together count as one failure.
                shared.failures_in_a_row += 1
                if shared.failures_in_a_row == 2:
                    _announce(f"runs on {worker.name} keep ending in errors: {outcome.harness[0].why}")
                until = self._clock.now() + backoff_s(shared.failures_in_a_row)
                shared.backoff_until = max(shared.backoff_until, until)

    # ---- the disk --------------------------------------------------------------------------------------------------

    def _no_room(self) -> str | None:
        """Returns why the disk has no space for another job, or None if it has enough."""
        return DISK_FULL if self.state.is_full() else self.state.low_space()

    def _check_disk(self) -> None:
        """Records whether the disk has space for another run, and stops all child processes if the disk is full."""
        why, was_full = self._no_room(), self._disk_full
        self._disk_checked_at, self._disk_full = self._clock.now(), why == DISK_FULL
        if (bool(why), self._disk_full) != (bool(self.state.totals.no_room), was_full):
            self.state.append("disk", why=why or "")
            if not self._stop_reason:
                _announce(f"waiting for disk space: {why}" if why else "disk space is available again")
        if self._disk_full:
            for worker in self.workers:
                if worker.child is not None:
                    worker.child.stop(DISK_FULL)

    def _postpone(self, worker: Worker) -> None:
        """Puts the worker's job back in the queue, to wait for disk space in this session or the next."""
        assert worker.pending is not None
        self.state.waiting.append(worker.pending)
        worker.pending = None

    # ---- start and finish ------------------------------------------------------------------------------------------

    def _recover(self) -> None:
        """Takes over from the previous session: stops its leftover processes, and counts or requeues its open jobs."""
        self.state.open()
        orphans = stop_orphans(self.folder, self.plan.deadlines.end_s)
        if orphans:
            self._log(f"stopped {quantity(orphans, 'process', 'processes')} left over from the previous session")
        for pending in list(self.state.totals.pending.values()):
            if pending.job.kind != OLD_BATCH:
                self._recover_job(pending)
        for group in self.state.totals.groups.values():
            if group.follow_ups:
                self.state.continue_shrinking(group)
            elif not self.state.totals.has_pending(group):  # killed before the follow-ups were planned
                self.state.follow_up(group)
        self.state.plan_repeats()

    def _recover_job(self, pending: PendingJob) -> None:
        """Counts a job from the previous session if it left an outcome, and otherwise queues it to be checked or
        restarted.
        """
        job = pending.job
        folder = self.folder / "runs" / job.id
        if job.is_run and (outcome := outcomes.load(folder)) is not None:
            if not pending.exited:
                self.state.append("end", id=job.id, code=0, why="")
            self.state.count(job, outcome)
            return
        if job.is_run and not pending.exited:
            run = run_folder(folder)
            if run is not None and (run / "history.jsonl").exists():
                self.state.append("end", id=job.id, code=-1, why=INTERRUPTED)
                self._wait_for_healing(job, max(0.0, time.time() - (run / "history.jsonl").stat().st_mtime))
            elif run is not None:
                shutil.rmtree(folder, ignore_errors=True)  # nothing had happened yet
        if job.shrinks_on_hosts and pending.started and not pending.exited:
            self._wait_for_healing(job)
        self.state.waiting.append(pending)

    def _write_report(self) -> None:
        """Starts a report update in the background if there are new results, at most every `report_s` seconds."""
        now = self._clock.now()
        if self._report is not None:
            if self._report.poll() is not None:
                self._report = None
        elif self.state.counted and now >= self._report_at:
            self._report_at, self.state.counted = now + self.plan.report_s, False
            self._start_report()

    def _start_report(self) -> None:
        """Starts the child process that writes the campaign report."""
        with contextlib.suppress(OSError):  # the command warns if the last report is missing
            (self.folder / ".report").mkdir(exist_ok=True)
            self._report = ChildProcess(
                ["report", str(self.folder)], self.folder / ".report", self.plan.deadlines.end_s
            )
            self._report.allow(REPORT_S, "writing the report")

    def _finish(self) -> None:
        """Log why the session ended, write the report, and call the webhook."""
        self._machines.close()
        no_room = self.state.totals.no_room if self._stop_reason == TIME_UP and self.state.waiting else ""
        self.state.end_session(no_room or self._stop_reason or "the controller failed")
        if self._report is not None:
            self._report.wait()
        self._start_report()
        if self._report is not None:
            self._report.wait()
        self._notifier.finish()
        self.state.close()

    def _stop_all_and_wait(self) -> None:
        """Stops every worker's child process, and waits until all of them have exited."""
        children = [worker.child for worker in self.workers if worker.child is not None]
        for child in children:
            child.stop(INTERRUPTED)
        for child in children:
            child.wait()

    def _problem(self, job: Job, why: str) -> outcomes.JobProblem:
        """Returns a `JobProblem` with the reason `why`, and the job's seed, folder and log."""
        folder = Path("runs") / job.id
        return outcomes.JobProblem(why, job.seed, str(folder), str(folder / "log"))

    @contextlib.contextmanager
    def _signals_handled(self) -> Iterator[None]:
        """Counts SIGINT, SIGTERM and SIGHUP within the `with` block, so that the main loop can react to them."""

        def stop(number: int, _: FrameType | None) -> None:
            self._signals += 1

        with signals.handled(signals.TERMINATING, stop):
            yield


def _workers_on_hosts(plan: CampaignPlan) -> list[Worker]:
    """Creates one worker per ensemble, and for local ensembles as many as the pool could ever run at once."""
    pool, shared = LabPool(plan.hosts.jobs), {ensemble: EnsembleState() for ensemble in plan.hosts.ensembles}
    local = local_ensembles(plan)
    others = [Worker(name, shared[name]) for name in plan.hosts.ensembles if name not in local]
    return others + [Worker(name, shared[name], pool) for _ in range(pool.maximum) for name in local]


def _announce(text: str) -> None:
    """Shows an important message to the user, through the current progress display."""
    progress.current().announce(text)


def _rss_mb() -> float:
    """Returns the resident memory of this process, in MB."""
    pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    return round(pages * os.sysconf("SC_PAGE_SIZE") / MB, 1)
