"""A campaign's workers, and how runs and shrinks share the labs of this machine.

A *worker* runs one job at a time. Each *ensemble* (a group of hosts in `[hosts] ensembles`) is one worker. An ensemble
that is created on this machine has many workers, and as many of them are active as the machine can handle
(`harness.runs.series.pool`). Each run on another machine (`jobs.remote`) gets a temporary worker too. One more
worker replays and shrinks failures of the built-in server in the simulator, and checks the runs of experiments.

A run uses one lab. Only one shrink uses this machine's labs at a time. It begins with one lab, and gets each lab that
becomes free until it has half of them.

Example: the pool allows four labs, and a run fails. Its lab goes to the shrink, and so does that of the next run that
ends. The other two labs go on with ordinary runs.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from onethrone.harness.campaign.analysis.totals import PendingJob
from onethrone.harness.campaign.jobs.remote import RemoteJob, RemoteMachine
from onethrone.harness.campaign.journal import SIMULATOR
from onethrone.harness.campaign.planning.plan import CampaignPlan, local_ensembles
from onethrone.harness.campaign.planning.rotation import targets_on
from onethrone.harness.campaign.planning.time_limits import RunLength
from onethrone.harness.runs.series.child import ChildProcess
from onethrone.harness.runs.series.pool import LabPool


@dataclass
class EnsembleState:
    """The state that all workers of one ensemble share."""

    lengths: dict[str, RunLength] = field(default_factory=dict)
    """For each target, how long its runs take on this ensemble."""
    prepared: set[str] = field(default_factory=set)
    """The targets that have had a run here in this session, and so have nothing left to download."""
    shrinking_s: float = 0.0
    """The time that all shrinks of these workers took in this session, each multiplied by its `shrink_weight`."""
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
    machine: RemoteMachine | None = None
    """The remote machine that runs the worker's only job, or None for a local worker."""
    child: ChildProcess | RemoteJob | None = None
    pending: PendingJob | None = None
    is_checking: bool = False
    started_at: float = 0.0
    limit_s: float = 0.0
    """The time limit of the worker's current run, or the seconds that its current shrink on hosts may take."""
    labs: int = 1
    """The number of labs that the current job may use. Only a shrink gets more than one."""
    shrink_weight: float = 1.0
    """How much each second of the current shrink counts against `[shrink] share`."""
    tries: int = 0

    @property
    def has_hosts(self) -> bool:
        """True for every worker except the simulator."""
        return self.name != SIMULATOR

    def takes_runs(self, now: float) -> bool:
        """Returns True if the worker has hosts, and is not backing off at the time `now`."""
        return self.has_hosts and now >= self.shared.backoff_until

    def competes_with(self, other: Worker) -> bool:
        """Returns True if both workers use the same hosts, or the labs of the same machine."""
        return self.name == other.name or (self.pool is not None and self.pool is other.pool)

    def abandon_job(self) -> None:
        """Kills the worker's job. For a remote job, it drops the whole machine and its jobs, as it may not respond."""
        if isinstance(self.child, RemoteJob) and self.machine is not None:
            self.machine.give_up("the run was killed")
        elif self.child is not None:
            self.child.kill()

    @property
    def is_shrinking(self) -> bool:
        """True if the child process shrinks a failure on hosts."""
        return self.pending is not None and self.pending.job.shrinks_on_hosts

    @property
    def is_sweeping(self) -> bool:
        """True if the worker's job is a run of the sweep."""
        return self.pending is not None and bool(self.pending.job.probes)

    @property
    def runs_on_hosts(self) -> bool:
        """True if the worker is executing a test run, as opposed to being idle, checking a run or shrinking."""
        return self.pending is not None and self.pending.job.is_run and not self.is_checking


def workers_of(plan: CampaignPlan) -> list[Worker]:
    """Returns a campaign's workers, each of which runs one job at a time.

    The simulator gets one worker, and so does each group of hosts that is not local. Each local group gets as many
    workers as labs may ever run in parallel.
    """
    pool = LabPool(plan.hosts.jobs)
    shared = {
        ensemble: EnsembleState({target.name: RunLength(plan, target) for target in targets_on(plan, ensemble)})
        for ensemble in plan.hosts.ensembles
    }
    local = local_ensembles(plan)
    others = [Worker(name, shared[name]) for name in plan.hosts.ensembles if name not in local]
    in_labs = [Worker(name, shared[name], pool) for _ in range(pool.maximum) for name in local]
    return [*others, *in_labs, Worker(SIMULATOR)]


def labs_in_use(workers: Collection[Worker]) -> int:
    """Returns the number of labs on this machine that runs and shrinks use."""
    return sum(worker.labs for worker in workers if worker.pool is not None and worker.child is not None)


def being_rerun(workers: Collection[Worker]) -> list[str]:
    """Returns the ids of the discarded runs that labs on this machine are rerunning."""
    jobs = (worker.pending.job for worker in workers if worker.pool and worker.child and worker.pending)
    return [job.repeats for job in jobs if job.repeats]


def shrink_in_labs(workers: Collection[Worker]) -> Worker | None:
    """Returns the worker that shrinks a failure in labs on this machine, if there is one."""
    return next((worker for worker in workers if worker.pool is not None and worker.is_shrinking), None)


def is_shrink_owed_a_lab(workers: Collection[Worker]) -> bool:
    """Returns True if a shrink is running, and with one more lab would still have at most half of the labs in use."""
    shrink = shrink_in_labs(workers)
    return shrink is not None and 2 * (shrink.labs + 1) <= labs_in_use(workers) + 1
