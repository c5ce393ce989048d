"""Follows each job of a campaign from its start until it is counted, or is back in the queue.

A run is one child process (a `RunProcess`), which also checks the run. Only a run that hung or was killed is followed
by a check process.
"""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.campaign.analysis.totals import PendingJob
from onethrone.harness.campaign.control.disk import DISK_FULL, DiskWatch
from onethrone.harness.campaign.control.processes import JobProcesses
from onethrone.harness.campaign.control.session import CampaignSession, announce
from onethrone.harness.campaign.control.shrinks import ShrinkQueue
from onethrone.harness.campaign.jobs import experiment_runs
from onethrone.harness.campaign.jobs import outcome as outcomes
from onethrone.harness.campaign.jobs.launcher import CHECK_OUT, JobLauncher, backoff_s, own_outcome
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.jobs.remote import JobLost
from onethrone.harness.campaign.journal import SIMULATOR, Job
from onethrone.harness.campaign.workers import (
    Worker,
)
from onethrone.harness.runs.series.child import INTERRUPTED, exit_reason
from onethrone.harness.runs.series.process import RunProcess
from onethrone.harness.util.process import exit_codes

TRIES = 3
"""Maximum number of attempts to check a run, if the check process exits without a result."""


class JobSupervisor:
    """Starts the jobs that workers were given, and handles each way in which they can end."""

    def __init__(self, session: CampaignSession, disk: DiskWatch, shrinks: ShrinkQueue) -> None:
        self._session, self._state = session, session.state
        self._disk, self._shrinks = disk, shrinks
        self._launcher = JobLauncher(session.folder, session.plan)
        self._processes = JobProcesses(session, self._launcher)

    def start(self, worker: Worker, pending: PendingJob, *, check_only: bool = False) -> None:
        """Starts the job's child process, or the check process if the job is a run that has already exited.

        If the disk is full, the job goes back into the queue instead.
        """
        job = pending.job
        worker.pending = pending
        self._disk.check()
        if self._disk.is_full:
            self._postpone(worker)
            return
        worker.is_checking = check_only or (pending.exited and job.is_run)
        if not check_only:
            worker.started_at, worker.labs = self._session.clock.now(), 1
        folder = self._session.folder_of(job)
        try:
            folder.mkdir(parents=True, exist_ok=True)
            if job.is_experiment:
                experiment_runs.move_in(self._session.folder, job, folder)
            if worker.is_checking:
                worker.child = self._launcher.start_check(folder, pending.code, pending.why)
            else:
                worker.child = self._processes.start(worker, job, folder)
        except OSError as error:
            self._failed_to_start(worker, pending, error)
            return
        if not worker.is_checking:
            where = {"on": worker.machine.name} if worker.machine else {"pid": worker.child.pid}
            self._state.append("begin", id=job.id, **where)

    def poll(self, worker: Worker) -> None:
        """Checks whether the worker's job has exited or was lost by a remote machine, and handles that."""
        assert worker.child is not None
        try:
            code = worker.child.poll()
        except JobLost as error:
            self._on_lost(worker, str(error))
            return
        if code is not None:
            self._disk.check()
        if isinstance(worker.child, RunProcess) and worker.pending is not None and not self._disk.is_full:
            job = worker.pending.job
            self._session.first_runs.check(
                job, worker.child, self._session.folder / "runs" / job.id, has_exited=code is not None
            )
        if code is not None:
            child, worker.child = worker.child, None
            is_disk = self._disk.is_full and (code not in exit_codes.VERDICTS or not worker.runs_on_hosts)
            self._on_exit(worker, code, child.why or (DISK_FULL if code and is_disk else ""))

    def _failed_to_start(self, worker: Worker, pending: PendingJob, error: OSError) -> None:
        """Counts a job whose process could not be started as a harness failure, or requeues it if the disk is full."""
        self._disk.check()
        if self._disk.is_full:
            self._postpone(worker)
            return
        pending.exited, pending.code = True, exit_codes.HARNESS_FAILED
        pending.why = f"the process could not be started: {error.strerror}"
        if pending.job.shrinks_on_hosts:
            self._shrinks.count(worker, pending.job, pending.why)
        elif not pending.job.is_run:
            worker.pending = None
            self._state.count_follow_up(pending.job, pending.code, pending.why)
        else:
            self._count(worker, JobOutcome("discarded" if worker.runs_on_hosts else "inconclusive", error=pending.why))

    def _on_lost(self, worker: Worker, why: str) -> None:
        """Records that a remote machine returned no result for the worker's job, and queues the job again."""
        pending, worker.pending, worker.child = worker.pending, None, None
        assert pending is not None
        self._state.append("lost", id=pending.job.id, why=why)
        self._state.waiting.append(pending)
        self._session.log(
            f"{pending.job.id}  no result from {(worker.machine or self._launcher).name}, rerunning: {why}"
        )

    def _on_exit(self, worker: Worker, code: int, why: str) -> None:
        """Handles the exit of a worker's child process. `why` is the reason it was stopped, or empty if it was not."""
        pending = worker.pending
        assert pending is not None
        job = pending.job
        folder = self._session.folder / "runs" / job.id
        if why == DISK_FULL and not worker.runs_on_hosts:
            self._postpone(worker)
            return
        if worker.is_checking:
            self._on_check_exit(worker, pending, folder, code, why)
        else:
            self._state.append("end", id=job.id, code=code, why=why)
            if code < 0 and job.worker != SIMULATOR:
                self._session.wait_for_healing(job)
            if job.is_run:
                self._on_run_exit(worker, pending, folder)
            elif job.shrinks_on_hosts:
                self._shrinks.on_exit(worker, job, code, why)
            else:
                worker.pending = None
                if job.kind == "shrink":
                    worker.shared.shrinking_s += self._session.clock.now() - worker.started_at
                if why != INTERRUPTED:  # otherwise the next session starts it again
                    self._state.count_follow_up(job, code, why)

    def _on_run_exit(self, worker: Worker, pending: PendingJob, folder: Path) -> None:
        """Counts a run that has exited if it already has an outcome, and otherwise starts its check process."""
        if outcome := own_outcome(folder, pending.why):
            self._note_duration(worker, pending.job, outcome)
            self._count(worker, outcome)
        else:
            self.start(worker, pending, check_only=True)

    def _note_duration(self, worker: Worker, job: Job, outcome: JobOutcome) -> None:
        """Records how long a finished run took, to choose the time limits of its target's later runs.

        Only passed and unconfirmed runs that are not reruns are recorded. Every run with a history also marks its
        target as prepared.
        """
        if outcome.seconds:
            worker.shared.prepared.add(job.target)
        if outcome.verdict in ("passed", "unconfirmed") and outcome.seconds and not job.is_repeat:
            took_s = self._session.clock.now() - worker.started_at
            worker.shared.lengths[job.target].record(worker.limit_s, outcome.seconds, took_s)

    def _on_check_exit(self, worker: Worker, pending: PendingJob, folder: Path, code: int, why: str) -> None:
        """Counts the checked run. If the check left no outcome, retries it, or counts the run as inconclusive."""
        worker.tries += 1
        if outcome := outcomes.load(folder):
            self._count(worker, outcome)
        elif why == INTERRUPTED:  # the time is up, so the next session has to check it
            self._postpone(worker)
        elif worker.tries < TRIES and not why:  # retry, since the history may contain a violation
            self.start(worker, pending, check_only=True)
        else:
            error = f"the run could not be checked: {why or exit_reason(code, folder, CHECK_OUT)}"
            self._count(worker, JobOutcome("inconclusive", error=outcomes.redactor_of(folder).known(error)))

    def _count(self, worker: Worker, outcome: JobOutcome) -> None:
        """Count a finished run, and back off if the harness failed in it."""
        pending, worker.pending = worker.pending, None
        assert pending is not None
        worker.tries = 0
        self._state.count(pending.job, outcome)
        if worker.pool is not None:
            # An overload also makes requests time out.
            worker.pool.finished(outcome.starved or outcome.verdict == "discarded")
            if outcome.starved and not self._session.plan.hosts.jobs:
                self._shrinks.take_back_a_lab()
        shared = worker.shared
        if not outcome.error or outcome.verdict == "failed":
            shared.failures_in_a_row = 0
        elif worker.started_at >= shared.backoff_until or not shared.failures_in_a_row:
            # Parallel runs that fail together count as one failure.
            shared.failures_in_a_row += 1
            if shared.failures_in_a_row == 2:
                announce(f"runs on {worker.name} keep ending in errors: {outcome.error}")
            until = self._session.clock.now() + backoff_s(shared.failures_in_a_row)
            shared.backoff_until = max(shared.backoff_until, until)

    def _postpone(self, worker: Worker) -> None:
        """Puts the worker's job back in the queue, to wait for disk space or for the next session."""
        assert worker.pending is not None
        self._state.waiting.append(worker.pending)
        worker.pending = None
