"""Decides which job each idle worker of a campaign does next, and when there is no time for another."""

from __future__ import annotations

from onethrone.harness.campaign import host_shrink
from onethrone.harness.campaign.analysis.totals import TIME_UP, PendingJob
from onethrone.harness.campaign.control.disk import DiskWatch
from onethrone.harness.campaign.control.experiments import CampaignExperiments
from onethrone.harness.campaign.control.session import CampaignSession
from onethrone.harness.campaign.control.shrinks import ShrinkQueue
from onethrone.harness.campaign.control.supervisor import JobSupervisor
from onethrone.harness.campaign.jobs.remote import RemoteMachines
from onethrone.harness.campaign.journal import Job
from onethrone.harness.campaign.planning.job_plan import LONG_S
from onethrone.harness.campaign.planning.time_limits import (
    ABANDON_CHECKS,
    STOP,
)
from onethrone.harness.campaign.workers import (
    EnsembleState,
    Worker,
    being_rerun,
    is_shrink_owed_a_lab,
    labs_in_use,
    shrink_in_labs,
)
from onethrone.harness.runs.series.pool import LabPool
from onethrone.harness.util.formats import durations

LOSSES_MAX = 3
"""A job that remote machines lost this many times runs locally, since it may be what crashes them."""


class JobDispatcher:
    """Assigns jobs to workers, as far as the time, the disk and the machine's capacity allow."""

    def __init__(
        self,
        session: CampaignSession,
        disk: DiskWatch,
        shrinks: ShrinkQueue,
        supervisor: JobSupervisor,
        experiments: CampaignExperiments,
    ) -> None:
        self._session, self._state = session, session.state
        self._disk, self._shrinks, self._supervisor = disk, shrinks, supervisor
        self._experiments = experiments

    def assign_all(self) -> None:
        """Gives a job to each idle worker, as far as its pool allows. Workers that have waited longest go first."""
        idle = [worker for worker in self._session.workers if worker.child is None]
        for worker in sorted(idle, key=lambda each: each.started_at):
            if worker.pool is None:
                self._assign(worker)
            elif self._experiments.have_priority(worker.name):
                continue
            elif self._has_room(worker.pool) or self._starts_at_once(worker.name):
                self._use_free_lab(worker, worker.pool)

    def assign_to_machines(self, machines: RemoteMachines) -> None:
        """Gives a run to each remote machine with spare capacity. The ensembles that it can create take turns."""
        if not any(machine.has_room for machine in machines):
            return
        models = {each.name: each for each in self._session.workers if each.pool}
        for machine in machines:
            for model in sorted(models.values(), key=lambda each: self._state.totals.assigned.get(each.name, 0)):
                if machine.has_room:
                    worker = Worker(model.name, EnsembleState(model.shared.lengths), machine=machine)
                    self._assign(worker)
                    if worker.child:
                        self._session.workers.append(worker)

    def has_follow_ups(self) -> bool:
        """Returns True if the time is up for runs, but a check or a simulator job is waiting and can still start."""
        return self._session.stop_reason == TIME_UP and any(map(self._has_time_to_follow_up, self._state.waiting))

    def _has_room(self, pool: LabPool) -> bool:
        """Returns True if the pool allows another lab beside those that are running."""
        repeats = self._state.totals.repeats
        has_starved_rerun = any(
            name in repeats and repeats[name].outcome.starved for name in being_rerun(self._session.workers)
        )
        running, shared = labs_in_use(self._session.workers), self._experiments.shared_machine()
        return pool.has_room(running, has_starved_rerun=has_starved_rerun, shared=shared)

    def _starts_at_once(self, ensemble: str) -> bool:
        """Returns True if the next run on this group of hosts may start without waiting for spare CPU capacity.

        That applies to the campaign's first few runs, which check that each target can start at all.
        """
        return self._state.totals.assigned.get(ensemble, 0) < self._session.first_runs.at_once.get(ensemble, 0)

    def _use_free_lab(self, worker: Worker, pool: LabPool) -> None:
        """Uses the capacity for one more lab: starts the worker's next job, or lets a running shrink use the lab.

        A shrink comes first while it has less than half of the labs, unless a target still awaits its first run. It
        also gets the lab if the worker has no time left for a run. The lab may stay unused.
        """
        shrink, is_owed = shrink_in_labs(self._session.workers), is_shrink_owed_a_lab(self._session.workers)
        if not is_owed or self._state.in_first_round(worker.name):
            self._assign(worker)
        if worker.child is not None:
            pool.started()
        elif shrink is not None and (is_owed or worker.shared.out_of_time):
            self._shrinks.grant_labs(shrink, shrink.labs + 1)
            pool.started()

    def _assign(self, worker: Worker) -> None:
        """Starts the next job on an idle worker, if there is one: a check, a shrink, a rerun, or else a new run."""
        now = self._session.clock.now()
        ready = [pending for pending in self._state.waiting if self._is_ready(pending, worker, now)]
        waiting = min(ready, key=lambda pending: (not pending.exited, not pending.job.confirms), default=None)
        takes_work = worker.takes_runs(now) and not (self._session.stop_reason or self._state.totals.no_room)
        shrinks = self._shrinks.due(worker) if takes_work else []
        if waiting is not None and (waiting.exited or not shrinks):
            self._state.waiting.remove(waiting)
            if waiting.job.kind == "shrink" and self._session.left_for_shrinking_s(worker) <= 0:
                self._state.count_follow_up(waiting.job, 0, "the campaign's time for shrinking was used up")
            else:
                self._supervisor.start(worker, waiting)
        elif shrinks:
            if shrink := self._shrinks.take(worker, shrinks):
                self._supervisor.start(worker, shrink)
        elif takes_work:
            self._start_next_run(worker)

    def _start_next_run(self, worker: Worker) -> None:
        """Plans and starts a new run that fits into the remaining time.

        Stops starting runs if the disk budget is used up, or if no ensemble has time for another run.
        """
        lengths, left_s = worker.shared.lengths, self._session.time.left_s()
        too_long = {target for target, length in lengths.items() if not length.fits(left_s)}
        worker.shared.out_of_time = too_long == lengths.keys()
        if not worker.shared.out_of_time:
            if over_budget := self._state.over_budget():
                self._session.halt(over_budget)
            else:
                turns = self._session.turns_to_share(worker)
                hurried = {
                    target
                    for target, length in lengths.items()
                    if length.limit_s(left_s, turns, LONG_S) < length.usual_s + LONG_S
                }
                sweep_times = {
                    target: self._session.sweep.time_for(length, turns) for target, length in lengths.items()
                }
                self._supervisor.start(worker, self._state.next_run(worker.name, too_long, hurried, sweep_times))
        elif not (self._shrinks.waiting() or self._experiments.children) and all(
            not other.has_hosts or (other.shared.out_of_time and not other.child) for other in self._session.workers
        ):
            needs_s = min((length.shortest_s + length.overhead_s for length in lengths.values()), default=0)
            needs, left = durations.text(round(needs_s)), durations.text(max(0, round(left_s)))
            self._session.halt(TIME_UP, f"even the shortest run would take about {needs}, and only {left} are left")

    def _is_ready(self, pending: PendingJob, worker: Worker, now: float) -> bool:
        """Returns True if this worker may start the waiting job now. Shrinks on hosts are started elsewhere."""
        job = pending.job
        if self._disk.is_full or (self._state.totals.no_room and not pending.exited):
            return False
        if worker.machine and (not job.is_run or pending.exited or pending.losses >= LOSSES_MAX):
            return False
        if not job.is_run:
            return (
                not worker.has_hosts
                and self._session.stop_reason in ("", TIME_UP)
                and self._has_time_to_follow_up(pending)
            )
        if job.is_experiment:  # its check needs no hosts, so it does not wait for a lab
            return not worker.has_hosts and self._has_time_to_follow_up(pending)
        if worker.name != job.worker:
            return False
        return self._has_time_to_follow_up(pending) if pending.exited else self._may_run(job, worker, now)

    def _may_run(self, job: Job, worker: Worker, now: float) -> bool:
        """Returns True if the worker may start this waiting run now, and the campaign has time for it."""
        if self._session.stop_reason or not worker.takes_runs(now):
            return False
        if job.confirms:  # even if it cannot finish, it may show its violation before it is stopped
            return self._session.time.left_s() >= host_shrink.RUN_MIN_S
        if job.repeats and self._state.in_first_round(worker.name):
            return False
        return job.target in worker.shared.lengths and worker.shared.lengths[job.target].fits(
            self._session.time.left_s()
        )

    def _has_time_to_follow_up(self, pending: PendingJob) -> bool:
        """Returns True if it is not too late in the campaign's shutdown to start this job.

        Only the check of a finished run and simulator jobs qualify. For a new run or a shrink on hosts, it is False.
        """
        if pending.job.is_run:
            return pending.exited and self._session.time.left_s(ABANDON_CHECKS) > 0
        return not pending.job.shrinks_on_hosts and self._session.time.left_s(STOP) > 0
