"""The controller of a campaign: assigns jobs, stops child processes that hang, counts results, and watches the disk.

The controller polls every worker (`harness.campaign.workers`) a few times a second. It never blocks, and keeps only a
short record of each run in memory.

A run is one child process (a `RunProcess`), which also checks the run. Only a run that hung or was killed is followed
by a check process. A failure of a real system is shrunk on the ensemble that found it, before that ensemble's next run
(`host_shrink`).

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
"""

from __future__ import annotations

import contextlib
import errno
import math
import os
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import host_shrink
from onethrone.harness.campaign.analysis.run_list import CampaignRun
from onethrone.harness.campaign.analysis.totals import TIME_UP, PendingJob, Totals, quantity
from onethrone.harness.campaign.jobs import follow_up
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.host_run import run_folder
from onethrone.harness.campaign.jobs.launcher import BACKOFF_S, CHECK_OUT, JobLauncher, backoff_s, own_outcome
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import SIMULATOR, SPEC, Job, JobSpec
from onethrone.harness.campaign.outputs import terminal
from onethrone.harness.campaign.outputs.webhook import Notifier
from onethrone.harness.campaign.planning import confirmation, forecast
from onethrone.harness.campaign.planning.first_runs import CannotStart, FailedBoot, FirstRuns, labs_at_start
from onethrone.harness.campaign.planning.job_plan import LONG_S, extra_s, pairs_by_target, plan_of
from onethrone.harness.campaign.planning.plan import (
    CampaignPlan,
    spec_of,
)
from onethrone.harness.campaign.planning.time_limits import (
    ABANDON_CHECKS,
    EXIT,
    INTERRUPT_RUNS,
    KILL,
    STOP,
    SessionClock,
)
from onethrone.harness.campaign.report_process import ReportProcess
from onethrone.harness.campaign.state import MB, CampaignState
from onethrone.harness.campaign.workers import (
    EnsembleState,
    Worker,
    are_shrinks_owed_a_lab,
    being_rerun,
    labs_in_use,
    shrink_with_fewest_labs,
    workers_of,
)
from onethrone.harness.plan import speedup, written_schedule
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.runs.scheduling.run_schedule import OVERHEAD_S
from onethrone.harness.runs.series import lab_grant
from onethrone.harness.runs.series.child import INTERRUPTED, ChildProcess, exit_reason, stop_all, stop_orphans
from onethrone.harness.runs.series.pool import LabPool
from onethrone.harness.runs.series.process import RunProcess
from onethrone.harness.runs.series.runner import with_schedule
from onethrone.harness.systems import registry
from onethrone.harness.util.formats import durations
from onethrone.harness.util.process import exit_codes, signals
from onethrone.harness.util.process.standstill import RunningClock
from onethrone.harness.util.terminal import progress
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.dask.machines import JobLost, Machines, RemoteJob

POLL_S = 0.1
STATUS_S = 0.5
HEARTBEAT_S = 30.0
DISK_CHECK_S = 1.0
DISK_FULL = "the disk is full"
TRIES = 3
"""Maximum number of attempts to check a run, if the check process exits without a result."""
LOSSES_MAX = 3
"""A job that remote machines lost this many times runs locally, since it may be what crashes them."""


class Controller:
    """Runs one session of a campaign, until its time is up or it has to stop early."""

    def __init__(
        self,
        folder: Path,
        plan: CampaignPlan,
        session: SessionClock,
        log: Callable[[str], None],
        trust: Trust = NO_TRUST,
        scheduler: str = "",
        *,
        is_new: bool = False,
        failed_boots: Sequence[FailedBoot] = (),
    ) -> None:
        """Locks the campaign for one session. Raises UsageError if another controller has it.

        `failed_boots` count as the first runs of a new campaign.
        """
        self.folder = folder
        self.plan = plan
        self._log = log
        self._session = session
        self._first_runs = FirstRuns(plan, is_new=is_new)
        self._failed_boots = failed_boots
        self._launcher = JobLauncher(folder, plan)
        self._machines = Machines(scheduler, folder, plan, self._on_machine_change)
        self.state = CampaignState(folder, plan, log, trust)
        self._clock = RunningClock()
        self._notifier = Notifier(self.state, _announce)
        self._stop_reason = ""
        """Why no more runs are started. Empty while the session still starts runs."""
        self._signals: list[int] = []
        self._signals_seen = 0
        self._disk_full = False
        self._heartbeat_at = self._status_at = self._disk_checked_at = -math.inf
        self._report = ReportProcess(self.state)
        self.workers = workers_of(plan)

    def _begin_session(self) -> None:
        """Writes the `session` entry to the journal, and logs what the campaign cannot test.

        The entry includes what cannot be tested, because only the system knows that, and reports do not load systems.
        """
        untestable = forecast.untestable(self.plan)
        self.state.append(
            "session",
            pid=os.getpid(),
            length_s=self._session.length_s,
            untestable=msgspec.to_builtins(untestable),
            fault_types=forecast.fault_types(self.plan),
            pairs=pairs_by_target(self.plan),
        )
        for target, lacking in untestable.items():
            for line in lacking.reasons:
                self._log(f"{target}: the campaign cannot test {line}")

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
        with signals.noted(self._signals):
            try:
                self._begin_session()
                for boot in self._failed_boots:
                    self.state.add_failed_boot(boot)
                self._recover()
                if no_room := self._no_room():  # fail at once instead of waiting: the user is still watching
                    self._halt(no_room)
                while self._poll():
                    time.sleep(POLL_S)
                self._give_up_shrinking()
            except BaseException as error:  # Ctrl-C, too: no run may outlive us
                if isinstance(error, CannotStart):
                    self._stop_reason = error.message.partition("\n")[0]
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
        self._report.poll()
        self._notifier.poll()
        self._show_status()
        is_busy = any(worker.child is not None for worker in self.workers)
        return is_busy or not self._stop_reason or self._follow_ups_left()

    def _show_status(self) -> None:
        """Updates the terminal's status line with the run counts and the time left, at most every `STATUS_S`."""
        now = self._clock.now()
        if now - self._status_at < STATUS_S:
            return
        self._status_at, left_s = now, self._session.left_s()
        left = "finishing" if self._stop_reason or left_s <= 0 else progress.time_left(about_s=left_s)
        progress.current().update(terminal.status(self.state.totals), round(self._session.elapsed_s()), left)

    def _handle_signals(self) -> None:
        """Stops all jobs after the first termination signal, and kills them after a later one. Checks continue."""
        if len(self._signals) > self._signals_seen:
            again, self._signals_seen = self._signals_seen > 0, len(self._signals)
            self._stop_reason = INTERRUPTED
            progress.current().print("onethrone: stopping; you can continue later with --resume")  # even with --quiet
            for worker in self.workers:
                if worker.child is not None and not worker.is_checking:
                    if again:
                        worker.abandon_job()
                    else:  # also for two signals at a time, such as SIGTERM and SIGHUP when a login session ends
                        worker.child.stop(INTERRUPTED)

    def _check_clock(self) -> None:
        """Writes a heartbeat if one is due, and shuts the session down step by step when its time is up."""
        now = self._clock.now()
        if now - self._heartbeat_at >= HEARTBEAT_S and not self._disk_full:
            self._heartbeat_at = now
            self.state.append("alive", rss_mb=_rss_mb(), free_mb=round(self.state.free() / MB))
        if not self._stop_reason and self._session.left_s() <= 0:
            is_stuck = self._disk_full or (self.state.totals.no_room and self.state.waiting)
            self._halt(self.state.totals.no_room if is_stuck else TIME_UP)
        for worker in self.workers:
            if worker.child is not None:
                self._shut_down_if_due(worker, worker.child)

    def _shut_down_if_due(self, worker: Worker, child: ChildProcess | RemoteJob) -> None:
        """Stops, kills or abandons the worker's child process, if the session's shutdown has reached that step."""
        if self._session.left_s(ABANDON_CHECKS) <= 0:
            child.stop(INTERRUPTED)
            worker.abandon_job()
        elif not worker.is_checking and self._session.left_s(INTERRUPT_RUNS if worker.runs_on_hosts else STOP) <= 0:
            child.stop(INTERRUPTED)
            if self._session.left_s(KILL) <= 0:
                child.kill()

    def _poll_child(self, worker: Worker) -> None:
        """Checks whether the worker's job has exited or was lost by a remote machine, and handles that."""
        assert worker.child is not None
        try:
            code = worker.child.poll()
        except JobLost as error:
            self._on_lost(worker, str(error))
            return
        if code is not None:
            self._check_disk()
        if isinstance(worker.child, RunProcess) and worker.pending is not None and not self._disk_full:
            job = worker.pending.job
            self._first_runs.check(job, worker.child, self.folder / "runs" / job.id, has_exited=code is not None)
        if code is not None:
            child, worker.child = worker.child, None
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
        idle = [worker for worker in self.workers if worker.child is None]
        for worker in sorted(idle, key=lambda each: each.started_at):
            if worker.pool is None:
                self._assign(worker)
            elif self._has_room(worker.pool) or self._starts_at_once(worker.name):
                self._use_free_lab(worker, worker.pool)

    def _has_room(self, pool: LabPool) -> bool:
        """Returns True if the pool allows another lab beside those that are running."""
        repeats = self.state.totals.repeats
        has_starved_rerun = any(name in repeats and repeats[name].outcome.starved for name in being_rerun(self.workers))
        return pool.has_room(labs_in_use(self.workers), has_starved_rerun=has_starved_rerun)

    def _starts_at_once(self, ensemble: str) -> bool:
        """Returns True if the next run on this group of hosts may start without waiting for spare CPU capacity.

        That applies to the campaign's first few runs, which check that each target can start at all.
        """
        return self.state.totals.assigned.get(ensemble, 0) < self._first_runs.at_once.get(ensemble, 0)

    def _use_free_lab(self, worker: Worker, pool: LabPool) -> None:
        """Uses the capacity for one more lab: starts the worker's next job, or lets a running shrink use the lab.

        Shrinks come first while they have less than half of the labs, unless a target still awaits its first run. They
        also get the lab if the worker has no time left for a run. The lab may stay unused.
        """
        shrink, is_owed = shrink_with_fewest_labs(self.workers), are_shrinks_owed_a_lab(self.workers)
        if not is_owed or self.state.in_first_round(worker.name):
            self._assign(worker)
        if worker.child is not None:
            pool.started()
        elif shrink is not None and (is_owed or worker.shared.out_of_time):
            self._grant_labs(shrink, shrink.labs + 1)
            pool.started()

    def _grant_labs(self, shrink: Worker, labs: int) -> None:
        """Tells a worker's shrink how many labs it may use from now on.

        If the file that tells the shrink cannot be written, the number stays as it was.
        """
        assert shrink.pending is not None
        with contextlib.suppress(OSError):  # the disk is full, so the shrink is about to be stopped
            lab_grant.write(self._folder_of(shrink.pending.job), labs)
            shrink.labs = labs

    def _take_back_a_lab(self) -> None:
        """Takes a lab away from each shrink that has several, because the machine is short of CPU time."""
        for worker in self.workers:
            if worker.is_shrinking and worker.labs > 1:
                self._grant_labs(worker, worker.labs - 1)

    def _assign_to_machines(self) -> None:
        """Gives a run to each remote machine with spare capacity. The ensembles that it can create take turns."""
        if not any(machine.has_room for machine in self._machines):
            return
        models = {each.name: each for each in self.workers if each.pool}
        for machine in self._machines:
            for model in sorted(models.values(), key=lambda each: self.state.totals.assigned.get(each.name, 0)):
                if machine.has_room:
                    worker = Worker(model.name, EnsembleState(model.shared.lengths), machine=machine)
                    self._assign(worker)
                    if worker.child:
                        self.workers.append(worker)

    def _assign(self, worker: Worker) -> None:
        """Starts the next job on an idle worker, if there is one: a check, a shrink, a rerun, or else a new run."""
        now = self._clock.now()
        ready = [pending for pending in self.state.waiting if self._is_ready(pending, worker, now)]
        waiting = min(ready, key=lambda pending: (not pending.exited, not pending.job.confirms), default=None)
        takes_work = worker.takes_runs(now) and not (self._stop_reason or self.state.totals.no_room)
        shrinks = self._due_shrinks(worker) if takes_work else []
        if waiting is not None and (waiting.exited or not shrinks):
            self.state.waiting.remove(waiting)
            self._start(worker, waiting)
        elif shrinks:
            self._start_shrinking(worker, shrinks)
        elif takes_work:
            self._start_next_run(worker)

    def _waiting_shrinks(self) -> list[PendingJob]:
        """Returns the waiting jobs that shrink a failure on hosts."""
        return [pending for pending in self.state.waiting if pending.job.shrinks_on_hosts]

    def _due_shrinks(self, worker: Worker) -> list[PendingJob]:
        """Returns the queued shrink jobs that this worker may choose from now.

        The list is empty on a remote machine, and while the same group of hosts shrinks another failure. Except for the
        campaign's first shrink, it is also empty while a target awaits its first run and there is time for runs.
        """
        if worker.machine or any(each.name == worker.name and each.is_shrinking for each in self.workers):
            return []
        is_first = not any(group.follow_ups for group in self.state.totals.groups.values())
        if self.state.in_first_round(worker.name) and not is_first and not worker.shared.out_of_time:
            return []
        return [pending for pending in self._waiting_shrinks() if pending.job.worker == worker.name]

    def _start_shrinking(self, worker: Worker, waiting: list[PendingJob]) -> None:
        """Starts shrinking the most urgent waiting failure on the worker's hosts, or records why it is skipped."""
        totals = self.state.totals
        pending = min(waiting, key=lambda each: host_shrink.urgency(each.job, totals))
        self.state.waiting.remove(pending)
        share_s = self.plan.shrink.share * self._session.length_s - worker.shared.shrinking_s
        targets = len({each.job.target for each in waiting})
        left_s = min(share_s, self._session.left_s(STOP))
        budget_s = host_shrink.budget_s(pending.job, totals, self.plan, left_s, targets)
        if skipped := host_shrink.reason_to_skip(pending.job, totals, self.plan, budget_s):
            self.state.count_host_shrink(pending.job, skipped)
        else:
            self._log(f"{pending.job.id}  reproducing and shrinking the failure, for up to {durations.text(budget_s)}")
            worker.limit_s = budget_s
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
        lengths, left_s = worker.shared.lengths, self._session.left_s()
        too_long = {target for target, length in lengths.items() if not length.fits(left_s)}
        worker.shared.out_of_time = too_long == lengths.keys()
        if not worker.shared.out_of_time:
            if over_budget := self.state.over_budget():
                self._halt(over_budget)
            else:
                turns = self._turns_to_share(worker)
                hurried = {
                    target
                    for target, length in lengths.items()
                    if length.limit_s(left_s, turns, LONG_S) < length.usual_s + LONG_S
                }
                self._start(worker, self.state.next_run(worker.name, too_long, hurried))
        elif not self._waiting_shrinks() and all(
            not other.has_hosts or (other.shared.out_of_time and not other.child) for other in self.workers
        ):
            needs_s = min((length.shortest_s + length.overhead_s for length in lengths.values()), default=0)
            needs, left = durations.text(round(needs_s)), durations.text(max(0, round(left_s)))
            self._halt(TIME_UP, f"even the shortest run would take about {needs}, and only {left} are left")

    def _turns_to_share(self, worker: Worker) -> int:
        """Returns how many consecutive runs each lab must still fit in for all targets to get a run. At least 1."""
        unstarted = len(worker.shared.lengths) - self.state.totals.assigned.get(worker.name, 0)
        if worker.pending is not None:  # its run is planned already, or is the self-test
            unstarted += 1
        return max(1, math.ceil(unstarted / max(1, labs_at_start(self.plan, worker.name))))

    def _is_ready(self, pending: PendingJob, worker: Worker, now: float) -> bool:
        """Returns True if this worker may start the waiting job now. Shrinks on hosts are started elsewhere."""
        job = pending.job
        if self._disk_full or (self.state.totals.no_room and not pending.exited):
            return False
        if worker.machine and (not job.is_run or pending.exited or pending.losses >= LOSSES_MAX):
            return False
        if not job.is_run:
            return not worker.has_hosts and self._stop_reason in ("", TIME_UP) and self._has_time_to_follow_up(pending)
        if worker.name != job.worker:
            return False
        return self._has_time_to_follow_up(pending) if pending.exited else self._may_run(job, worker, now)

    def _may_run(self, job: Job, worker: Worker, now: float) -> bool:
        """Returns True if the worker may start this waiting run now, and the campaign has time for it."""
        if self._stop_reason or not worker.takes_runs(now):
            return False
        if job.confirms:  # even if it cannot finish, it may show its violation before it is stopped
            return self._session.left_s() >= host_shrink.RUN_MIN_S
        if job.repeats and self.state.in_first_round(worker.name):
            return False
        return job.target in worker.shared.lengths and worker.shared.lengths[job.target].fits(self._session.left_s())

    def _has_time_to_follow_up(self, pending: PendingJob) -> bool:
        """Returns True if it is not too late in the campaign's shutdown to start this job.

        Only the check of a finished run and simulator jobs qualify. For a new run or a shrink on hosts, it is False.
        """
        if pending.job.is_run:
            return pending.exited and self._session.left_s(ABANDON_CHECKS) > 0
        return not pending.job.shrinks_on_hosts and self._session.left_s(STOP) > 0

    def _follow_ups_left(self) -> bool:
        """Returns True if the time is up for runs, but a check or a simulator job is waiting and can still start."""
        return self._stop_reason == TIME_UP and any(map(self._has_time_to_follow_up, self.state.waiting))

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
            worker.started_at, worker.labs = self._clock.now(), 1
        folder = self._folder_of(job)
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

    def _folder_of(self, job: Job) -> Path:
        """Returns the folder in which a job's child process keeps its files."""
        return self.folder / "runs" / job.id if job.is_run else self.folder / "failures" / job.group / job.kind

    def _child(self, worker: Worker, job: Job, folder: Path) -> ChildProcess | RemoteJob:
        """Writes the job's input files, and starts and returns its child process or remote job. Raises OSError."""
        if not job.is_run:
            return self._follow_up(worker, job, folder)
        run, spec = plan_of(self.plan, job), JobSpec(job)
        if job.confirms:
            run, worker.limit_s = self._confirmation_plan(run, spec, folder)
        elif suspects := [each for each in self.state.totals.earlier_attempts(job) if each.last_suspect_fault]:
            run, worker.limit_s = self._rerun_plan(run, suspects, spec, folder)
        else:
            length, more_s = worker.shared.lengths[job.target], extra_s(self.plan, job)
            worker.limit_s = length.limit_s(self._session.left_s(), self._turns_to_share(worker), more_s)
            spec.is_shortened = worker.limit_s < length.usual_s
            run = run.with_key("time.limit_s", worker.limit_s)
        (folder / SPEC).write_bytes(msgspec.json.encode(spec))
        end_by = time.monotonic() + self._session.left_s(STOP)
        if worker.machine:
            return worker.machine.run(folder, run, worker.limit_s, end_by)
        may_download = job.target not in worker.shared.prepared and not registry.is_simulated(job.system)
        return self._launcher.run(folder, run, worker.limit_s, end_by, may_download=may_download)

    def _follow_up(self, worker: Worker, job: Job, folder: Path) -> ChildProcess:
        """Starts the child process that replays or shrinks a failure, and sets its deadline. Raises OSError."""
        limits = self.plan.deadlines
        if job.shrinks_on_hosts:
            lab_grant.write(folder, worker.labs)
            budget_s = worker.limit_s - host_shrink.RUN_MIN_S
            deadline_s, step = worker.limit_s - host_shrink.HEALING_S, "shrinking"
        else:
            shutil.rmtree(follow_up.shrunk_folder(self.folder, job), ignore_errors=True)
            # After its search, `shrink` still has to save the result.
            budget_s, step = max(1.0, min(limits.shrink_s, self._session.left_s())), job.kind
            deadline_s = limits.replay_s if job.kind == "replay" else budget_s + 2 * limits.slack_s
        argv = follow_up.arguments(job, self.folder, budget_s, worker.pool.maximum if worker.pool else 1)
        child = ChildProcess(argv, folder, limits.end_s, environment=lab_grant.environment(folder))
        child.allow(deadline_s, step)
        return child

    def _counted(self, job_id: str) -> CampaignRun:
        """Returns the record of the finished run with this id."""
        return next(run for run in reversed(self.state.totals.runs) if run.job.id == job_id)

    def _confirmation_plan(self, run: Plan, spec: JobSpec, folder: Path) -> tuple[Plan, float]:
        """Returns the plan and length in seconds of a rerun that confirms a violation with normal timeouts.

        Raises OSError.
        """
        original = self._counted(spec.job.confirms)
        fast = run.with_key(speedup.KEY, self.plan.target(original.job.target).speedup or 1.0)
        with _as_os_error():
            whole = speedup.stretched(written_schedule.load(self.folder / spec.job.run / "schedule.json"), fast, 1.0)
        last_fault = original.outcome.last_suspect_fault
        return self._with_faults_that_fit(run.with_key(speedup.KEY, 1.0), whole, last_fault, spec, folder)

    def _rerun_plan(self, run: Plan, suspects: list[JobOutcome], spec: JobSpec, folder: Path) -> tuple[Plan, float]:
        """Returns (plan, length in seconds) for rerunning a discarded run with the fault schedule that it saved.

        The schedule is shortened if time is short, and is written into `folder`. The same seed is not enough, because a
        shorter run would end before the faults that may have caused a violation. `suspects` are the seed's earlier
        attempts that had a possible violation, oldest first. Raises OSError.
        """
        with _as_os_error():
            whole = written_schedule.load(self.folder / suspects[0].folder / "schedule.json")
        # Later attempts replayed this schedule, so their faults have the same ids.
        suspect_faults = {each.last_suspect_fault for each in suspects}
        last_fault = next((name for name in reversed(whole.faults_by_part()) if name in suspect_faults), "")
        return self._with_faults_that_fit(run, whole, last_fault, spec, folder)

    def _with_faults_that_fit(
        self, run: Plan, whole: Schedule, last_fault: str, spec: JobSpec, folder: Path
    ) -> tuple[Plan, float]:
        """Returns `run` with as much of the original run's schedule as there is time for, and its length in seconds.

        Saves that schedule in `folder`, and notes in `spec` whether it had to be shortened. Raises OSError.
        """
        available_s, lease = self._session.left_s() - OVERHEAD_S, system_of(run).profile().lease
        schedule = confirmation.shortened(whole, last_fault, available_s, lease)
        spec.is_shortened = schedule is not whole
        spec.omits_suspect_faults = confirmation.omits_first_faults(schedule, whole)
        schedule.save(file := folder.absolute() / "schedule.json")
        return with_schedule(run, str(file)), schedule.expected_s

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
        elif not pending.job.is_run:
            worker.pending = None
            self.state.count_follow_up(pending.job, pending.code, pending.why)
        else:
            self._count(worker, JobOutcome("discarded" if worker.runs_on_hosts else "inconclusive", error=pending.why))

    def _on_exit(self, worker: Worker, code: int, why: str) -> None:
        """Handles the exit of a worker's child process. `why` is the reason it was stopped, or empty if it was not."""
        pending = worker.pending
        assert pending is not None
        job = pending.job
        folder = self.folder / "runs" / job.id
        if why == DISK_FULL and not worker.runs_on_hosts:
            self._postpone(worker)
            return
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
        if outcome := own_outcome(folder, pending.why):
            self._note_duration(worker, pending.job, outcome)
            self._count(worker, outcome)
        else:
            self._start(worker, pending, check_only=True)

    def _note_duration(self, worker: Worker, job: Job, outcome: JobOutcome) -> None:
        """Records how long a finished run took, to choose the time limits of its target's later runs.

        Only passed and unconfirmed runs that are not reruns are recorded. Every run with a history also marks its
        target as prepared.
        """
        if outcome.seconds:
            worker.shared.prepared.add(job.target)
        if outcome.verdict in ("passed", "unconfirmed") and outcome.seconds and not job.is_repeat:
            took_s = self._clock.now() - worker.started_at
            worker.shared.lengths[job.target].record(worker.limit_s, outcome.seconds, took_s)

    def _on_check_exit(self, worker: Worker, pending: PendingJob, folder: Path, code: int, why: str) -> None:
        """Counts the checked run. If the check left no outcome, retries it, or counts the run as inconclusive."""
        worker.tries += 1
        if outcome := outcomes.load(folder):
            self._count(worker, outcome)
        elif why == INTERRUPTED:  # the time is up, so the next session has to check it
            self._postpone(worker)
        elif worker.tries < TRIES and not why:  # retry, since the history may contain a violation
            self._start(worker, pending, check_only=True)
        else:
            error = f"the run could not be checked: {why or exit_reason(code, folder, CHECK_OUT)}"
            self._count(worker, JobOutcome("inconclusive", error=error))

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
        self._count_shrink(worker, job, exit_reason(code, self._folder_of(job)) if failed else "")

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
            # An overload also makes requests time out.
            worker.pool.finished(outcome.starved or outcome.verdict == "discarded")
            if outcome.starved and not self.plan.hosts.jobs:
                self._take_back_a_lab()
        shared = worker.shared
        if not outcome.error or outcome.verdict == "failed":
            shared.failures_in_a_row = 0
        elif worker.started_at >= shared.backoff_until or not shared.failures_in_a_row:
            # Parallel runs that fail together count as one failure.
            shared.failures_in_a_row += 1
            if shared.failures_in_a_row == 2:
                _announce(f"runs on {worker.name} keep ending in errors: {outcome.error}")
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
        """Puts the worker's job back in the queue, to wait for disk space or for the next session."""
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
        if job.is_run and (outcome := own_outcome(folder, pending.why if pending.exited else INTERRUPTED)):
            if not pending.exited:
                self.state.append("end", id=job.id, code=0, why=INTERRUPTED if outcome.verdict == "aborted" else "")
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

    def _finish(self) -> None:
        """Log why the session ended, write the report, and call the webhook."""
        self._machines.close()
        no_room = self.state.totals.no_room if self._stop_reason == TIME_UP and self.state.waiting else ""
        self.state.end_session(no_room or self._stop_reason or "the controller failed")
        self._report.finish(self._session.left_s(EXIT))
        self._notifier.finish(self._session.left_s(EXIT))
        self.state.close()

    def _stop_all_and_wait(self) -> None:
        """Stops the child processes on this machine, and waits for them. Remote jobs end with their machines."""
        stop_all([worker.child for worker in self.workers if isinstance(worker.child, ChildProcess)])


@contextlib.contextmanager
def _as_os_error() -> Iterator[None]:
    """Reraises a UsageError from the block as an OSError, so that a bad schedule fails one job, not the campaign."""
    try:
        yield
    except UsageError as error:
        raise OSError(errno.EINVAL, error.message) from None


def _announce(text: str) -> None:
    """Shows an important message to the user, through the current progress display."""
    progress.current().announce(text)


def _rss_mb() -> float:
    """Returns the resident memory of this process, in MB."""
    pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    return round(pages * os.sysconf("SC_PAGE_SIZE") / MB, 1)
