"""The state of a running campaign: plans jobs, counts their outcomes, and limits what is kept on disk.

Every change goes into the journal first, and from there into the totals.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import shutil
import tempfile
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker import catalog
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.campaign import host_shrink, journal, retention
from onethrone.harness.campaign.analysis.failure_groups import FailureGroup, FollowUp, GroupKey
from onethrone.harness.campaign.analysis.failure_order import known_bug
from onethrone.harness.campaign.analysis.related_groups import companions
from onethrone.harness.campaign.analysis.reruns import shown_verdict
from onethrone.harness.campaign.analysis.totals import PendingJob, Totals, read_totals
from onethrone.harness.campaign.jobs import follow_up
from onethrone.harness.campaign.jobs.experiment_counts import ExperimentCounts
from onethrone.harness.campaign.jobs.outcome import JobOutcome
from onethrone.harness.campaign.journal import SIMULATOR, CampaignJournal, Job
from onethrone.harness.campaign.planning.first_runs import FailedBoot
from onethrone.harness.campaign.planning.job_plan import (
    can_lower_thresholds,
    can_vary_load,
    possible_pairs,
    possible_probes,
    possible_scenarios,
)
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.campaign.planning.rotation import LOADS, Combination, combinations, nth_combination, targets_on
from onethrone.harness.campaign.planning.swarm import takes_long
from onethrone.harness.campaign.planning.sweep import SweepTime, fault_types_to_set_aside
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.plan.trust import write as write_sealed
from onethrone.harness.runs.series.journal import lock
from onethrone.harness.systems import registry
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal import progress
from onethrone.nemesis.sweep import SweepOptions

CANARY_TRIES = 3
"""Maximum number of self-test runs (the *canary*) that may try to find the planted bug for the first time."""
EXPECTED_BYTES = 8 << 20
"""Disk space that a job is assumed to need, until one needs more."""
BALLAST, BALLAST_BYTES = ".ballast", 2 << 20
"""A file that reserves disk space for the last entries of the journal."""
PROBE_BYTES = 256 << 10
"""The disk counts as full if a file of this size cannot be written."""
MB = 1_000_000


class CampaignState:
    """The journal and totals of one campaign, locked for one controller."""

    def __init__(self, folder: Path, plan: CampaignPlan, log: Callable[[str], None], trust: Trust = NO_TRUST) -> None:
        """Locks the campaign, and reads its journal.

        Raises UsageError if another controller has the lock, or if the journal is corrupted or lost.
        """
        self.folder = folder
        self.plan = plan
        self.waiting: list[PendingJob] = []
        """Jobs that are planned and not started, or that the previous controller left."""
        self.counted = False
        """Whether a job was counted since the last report."""
        self._possible: dict[tuple[str, Combination], dict[str, bool]] = {}
        """A cache of `possible_scenarios` by worker and combination, because they are slow to compute."""
        self._possible_pairs: dict[tuple[tuple[str, Combination], tuple[str, ...]], dict[str, float]] = {}
        """By the setup, and the fault types that are set aside."""
        self._possible_probes: dict[tuple[str, Combination], SweepOptions] = {}
        self._log = log
        self._lock = lock(folder / ".lock", "campaign", trust)
        self.totals = Totals(keeps_coverage=False)
        if (folder / journal.FILE).exists():
            self.totals = read_totals(folder, keeps_coverage=False)
        if not self.totals.last_at:
            _refuse_to_overwrite(folder)
        self._journal = CampaignJournal(folder)

    def open(self) -> None:
        """Reserve disk space for the last entries of the journal."""
        with contextlib.suppress(OSError):
            if not (self.folder / BALLAST).exists():
                (self.folder / BALLAST).write_bytes(bytes(BALLAST_BYTES))

    def end_session(self, why: str) -> None:
        """Releases the reserved disk space, and records in the journal why the session ended."""
        with contextlib.suppress(OSError):
            (self.folder / BALLAST).unlink()
        self.append("over", why=why)

    def close(self) -> None:
        """Closes the journal, and releases the lock. Raises HarnessError if some entries could not be written."""
        try:
            self._journal.flush()
        except OSError as error:
            raise self._unwritable(error) from None
        finally:
            self._journal.close()
            os.close(self._lock)

    def append(self, kind: str, **fields: Any) -> None:
        """Append an entry to the journal, and add it to the totals."""
        self.totals.feed(self._journal.write(kind, **fields))

    def is_full(self) -> bool:
        """Returns True if the disk is full. Writes a test file, because the free space does not reflect quotas.

        Raises HarnessError if the folder cannot be written for another reason.
        """
        try:
            self._journal.flush()
            with tempfile.TemporaryFile(dir=self.folder) as probe:
                probe.write(bytes(PROBE_BYTES))
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise self._unwritable(error) from None
            return True
        return False

    def _unwritable(self, error: OSError) -> HarnessError:
        """Builds the error that tells the user that the journal cannot be written."""
        return HarnessError(
            f"{self._journal.path}: cannot write the campaign's journal: {error.strerror}",
            remedy="Fix the problem, then continue with `onethrone campaign --resume`.",
        )

    def low_space(self) -> str | None:
        """Returns a message if another job would leave less free disk space than the plan reserves, or else None."""
        free, limit_mb = self.free(), self.plan.budget.free_mb
        is_low = free - self._job_bytes() < limit_mb * MB
        return f"the disk has {free / MB:.0f} MB free, and the plan reserves {limit_mb:g} MB" if is_low else None

    def over_budget(self) -> str | None:
        """Returns a message if another job would make the results larger than the plan allows, or else None."""
        used, limit_mb = self.totals.kept_bytes, self.plan.budget.disk_mb
        is_over = used + self._job_bytes() > limit_mb * MB
        return f"the results take {used / MB:.0f} MB, and the plan's limit is {limit_mb:g} MB" if is_over else None

    def _job_bytes(self) -> int:
        """Returns the disk space that the next job is assumed to need, based on the largest run so far."""
        return max(EXPECTED_BYTES, self.totals.largest_bytes)

    def free(self) -> int:
        """Returns the free space on the campaign's disk, in bytes."""
        disk = os.statvfs(self.folder)
        return disk.f_bavail * disk.f_frsize

    # ---- planning runs ---------------------------------------------------------------------------------------------

    def in_first_round(self, worker: str) -> bool:
        """Returns True if some target is still waiting for its first run on this worker."""
        return self.totals.assigned.get(worker, 0) < len(targets_on(self.plan, worker))

    def _next_turn(self, worker: str, too_long: Collection[str]) -> Combination:
        """Returns the next combination in the worker's rotation, skipping the targets in `too_long`."""
        numbers = itertools.count(self.totals.assigned.get(worker, 0))
        turns = (nth_combination(self.plan, worker, number) for number in numbers)
        return next(turn for turn in turns if turn.target not in too_long)

    def next_run(
        self,
        worker: str,
        too_long: Collection[str] = (),
        hurried: Collection[str] = (),
        sweep_times: Mapping[str, SweepTime] = {},
    ) -> PendingJob:
        """Plans a worker's next run, records it in the journal, and returns it. Aborted runs are replaced first.

        Args:
            too_long: Targets to skip, because their runs no longer fit. At least one target must remain.
            hurried: Targets that have no time left for a long scenario.
            sweep_times: By target, the time that a run of the sweep would get. Other targets get no such run.
        """
        count = self.totals.planned + 1
        name = f"h{count:05}"
        aborted = (job for job in self.totals.aborted.values() if job.worker == worker and job.target not in too_long)
        if first := next(aborted, None):
            job = msgspec.structs.replace(first, id=name, replaces=first.id)
        else:
            job = self._new_run(Job(name, "hosts", worker), count, too_long)
            if not job.canary:
                set_aside = self._probes_to_set_aside(job)
                job.set_aside = fault_types_to_set_aside(set_aside)
                self._choose_probes(job, sweep_times.get(job.target), set_aside)
            if not (job.canary or job.probes):
                self._choose_scenarios(job, in_a_hurry=job.target in hurried)
        self.append("plan", job=msgspec.to_builtins(job))
        return self.totals.pending[job.id]

    def add_failed_boot(self, boot: FailedBoot) -> None:
        """Adds a trial boot that violated a guarantee to the campaign, as a finished run that has yet to be checked.

        Moves the boot's folder into the campaign's `runs`. Raises HarnessError if that fails.
        """
        job = msgspec.structs.replace(boot.job, id=f"h{self.totals.planned + 1:05}")
        try:
            (boot.folder / journal.SPEC).write_bytes(files.saved_json(journal.JobSpec(job), journal.SPEC))
            moved = Path(shutil.move(boot.folder, self.folder / "runs" / job.id))
            for plan in moved.glob("*/*/plan.toml"):  # a seal covers the path, and the run may have to be shrunk
                write_sealed(plan, plan.read_text(encoding="utf-8"))
        except OSError as error:
            problem = f"{job.target} violated a guarantee during its first boot, but its run cannot be moved"
            raise HarnessError(f"{boot.folder}: {problem}: {error.strerror}") from None
        self.append("plan", job=msgspec.to_builtins(job))
        self.append("begin", id=job.id)
        self.append("end", id=job.id, code=exit_codes.FAILED, why="")

    def add_experiment(self, job: Job, target: str, counts: ExperimentCounts) -> None:
        """Queues a run that an experiment has left, to be checked. The target's `counts` include that experiment."""
        job = msgspec.structs.replace(job, id=f"h{self.totals.planned + 1:05}")
        self.append("plan", job=msgspec.to_builtins(job), experiments={target: msgspec.to_builtins(counts)})
        self.waiting.append(self.totals.pending[job.id])

    def count_experiments(self, target: str, counts: ExperimentCounts) -> None:
        """Records how far a target's experiments have got."""
        self.append("experiments", experiments={target: msgspec.to_builtins(counts)})
        self.counted = True

    def _new_run(self, job: Job, count: int, too_long: Collection[str]) -> Job:
        """Fills in the job's target, size, fault set and seed, and returns the job. `count` is the run's number."""
        plan, worker = self.plan, job.worker
        canary = self._canary(worker)
        if canary and canary.target in too_long:
            canary = None
        combination = canary or self._next_turn(worker, too_long)
        job.target, job.servers, job.fault_set, is_low_turn = combination
        target = plan.target(combination.target)
        job.system, job.bug = target.system_name, target.ensemble.bug
        job.seed = plan.seed + count
        if canary:
            job.canary, job.bug = True, plan.canary.bug
        else:
            is_wanted = is_low_turn if plan.low_thresholds is None else plan.low_thresholds
            job.low_thresholds = is_wanted and can_lower_thresholds(plan, job)
            if can_vary_load(plan, job):
                job.load = LOADS[self.totals.sweeps[job.target].runs % len(LOADS)]
        return job

    def _variants(self, target: str) -> list[str]:
        """Returns the names of the targets that differ from this one only in their timeouts, and its own."""
        original = self.plan.target(target).original
        return [each.name for each in self.plan.targets if each.original == original]

    def untried_probes(self, target: str) -> set[str]:
        """Returns the probes that the target's system has not had yet, with any timeouts."""
        return self.totals.untried_probes(self._variants(target), self.plan.target(target).original)

    def _probes_to_set_aside(self, job: Job) -> set[str]:
        """Returns the probes that have failed the job's system, as long as it has untried probes or scenarios."""
        variants = self._variants(job.target)
        failed = {probe for target in variants for probe in self.totals.sweeps[target].failed}
        if not failed or self.untried_probes(job.target):
            return failed
        swarms = [self.totals.swarms[target] for target in variants]
        has_tried_all = all(any(swarm.has_tried(name) for swarm in swarms) for name in self._possible_scenarios(job))
        return set() if has_tried_all else failed

    def _possible_scenarios(self, job: Job) -> dict[str, bool]:
        """Returns `possible_scenarios`, from the cache."""
        if (setup := _setup_of(job)) not in self._possible:
            self._possible[setup] = possible_scenarios(self.plan, job)
        return self._possible[setup]

    def possible_probes(self, job: Job) -> SweepOptions:
        """Returns the probes that the job can run, from the cache."""
        if (setup := _setup_of(job)) not in self._possible_probes:
            self._possible_probes[setup] = possible_probes(self.plan, job)
        return self._possible_probes[setup]

    def _choose_probes(self, job: Job, time: SweepTime | None, set_aside: Collection[str]) -> None:
        """Sets the job's probes, if it is the sweep's turn."""
        if time is None:
            return
        sweeps, options = self.totals.sweeps, self.possible_probes(job)
        variants = [sweeps[target] for target in self._variants(job.target)]
        weights = {name: weight for name, weight in options.weights.items() if name not in set_aside}
        options = options._replace(weights=self._left_to_labs(job, weights))
        job.probes = sweeps[job.target].choose(job, options, time, variants)

    def _left_to_labs(self, job: Job, weights: Mapping[str, float]) -> dict[str, float]:
        """Returns the weights of those probes or fault pairs that no experiments cover for the job's target."""
        covered = self.totals.left_to_experiments(self.plan.target(job.target).original)
        return {name: weight for name, weight in weights.items() if name not in covered}

    def _choose_scenarios(self, job: Job, *, in_a_hurry: bool) -> None:
        """Sets the job's scenarios and pairs, and its need for spare hosts. `in_a_hurry` excludes long scenarios."""
        setup, possible = _setup_of(job), self._possible_scenarios(job)
        if (setup, job.set_aside) not in self._possible_pairs:
            self._possible_pairs[setup, job.set_aside] = possible_pairs(self.plan, job)
        names = [name for name in possible if not (in_a_hurry and takes_long(name))]
        has_fast_variant = self.plan.fast_variant(job.target) is not None
        swarm = self.totals.swarms[job.target]
        job.scenarios = swarm.choose(job, names, has_fast_variant=has_fast_variant)
        pairs = self._left_to_labs(job, self._possible_pairs[setup, job.set_aside])
        job.pairs = swarm.choose_pairs(job, pairs, has_fast_variant=has_fast_variant)
        job.has_spares = any(possible[name] for name in job.scenarios)

    def _canary(self, worker: str) -> Combination | None:
        """Returns the combination in which to run the self-test with a planted bug, or None if no self-test is due."""
        if any(pending.job.canary for pending in self.totals.pending.values()):
            return None
        stats = self.totals.canary
        if (stats.runs or stats.harness) and self.in_first_round(worker):
            return None  # retries of the self-test must not delay any target's first run
        is_due = stats.since >= self.plan.canary.every if stats.detected else stats.runs < CANARY_TRIES
        if not is_due:
            return None
        names = {target.name: target.system_name for target in self.plan.targets}
        ours = [
            combination
            for combination in combinations(self.plan, worker)
            if registry.is_simulated(names[combination.target])
        ]
        return max(ours, key=lambda combination: combination.servers, default=None)

    # ---- counting --------------------------------------------------------------------------------------------------

    def count(self, job: Job, outcome: JobOutcome) -> None:
        """Records a run's outcome, plans the follow-up jobs and reruns that it needs, and deletes surplus runs."""
        self.append("count", id=job.id, outcome=msgspec.to_builtins(outcome, str_keys=True))
        self.counted = True
        self._log_outcome(job, outcome)
        failure = None if job.canary else outcome.failure
        if failure and (group := self.totals.groups.get(GroupKey.of(failure))):
            if group.first_job == job.id:
                self.follow_up(group)
            elif failure.folder and host_shrink.wants_other_run(group, job, self.plan):
                self._plan_host_shrink(group, failure.folder)
        self.plan_repeats()
        self.apply_retention()

    def plan_repeats(self) -> None:
        """Plans the missing reruns of discarded runs and of unconfirmed violations. Aborted reruns are replanned."""
        planned = {pending.job.repeats for pending in self.totals.pending.values()}
        for name, repeat in self.totals.repeats.items():
            if not repeat.word and name not in planned:
                job = msgspec.structs.replace(repeat.job, repeats=name, attempt=repeat.job.attempt + 1, replaces="")
                self._plan(msgspec.structs.replace(job, id=f"h{self.totals.planned + 1:05}"))
        confirming = {pending.job.confirms for pending in self.totals.pending.values()}
        for name, (fast, suspected) in self.totals.confirmations.open.items():
            if name not in confirming:
                self._plan_confirmation(fast, suspected.folder)

    def _plan_confirmation(self, fast: Job, folder: str) -> None:
        """Plans a rerun with normal timeouts of the run `fast`, which had shortened timeouts and is in `folder`."""
        target = self.plan.target(fast.target).original
        progress.current().announce(f"{fast.id}  possible failure in {fast.target}; rerunning with normal timeouts")
        job = msgspec.structs.replace(fast, target=target, confirms=fast.id, run=folder, repeats="", replaces="")
        self._plan(msgspec.structs.replace(job, id=f"h{self.totals.planned + 1:05}", attempt=1))

    def _log_outcome(self, job: Job, outcome: JobOutcome) -> None:
        """Logs one line with a finished run's settings and verdict."""
        label = f"{job.target}, {job.servers} servers, {job.faults}"
        if job.experiment:
            label = f"{job.target}, {job.experiment}"
        elif job.canary:
            label = f"self-test with the planted bug {job.bug}"
        elif job.bug:
            label += f", bug {job.bug}"
        problem = f"  ({outcome.error.splitlines()[0]})" if outcome.error else ""
        label += f", rerun of {job.repeats}" if job.repeats else ""
        label += f", rerun of {job.confirms} with your normal timeouts" if job.confirms else ""
        label += f", replaces the aborted run {job.replaces}" if job.replaces else ""
        verdict = shown_verdict(outcome.word)
        verdict += ", will be rerun" if job.id in self.totals.repeats else ""
        self._log(f"{job.id}  {job.worker}  seed {job.seed}  {label}: {verdict}{problem}")

    def follow_up(self, group: FailureGroup) -> None:
        """Announces a new failure group, and plans the jobs that replay or shrink its first run."""
        planted = f" (planted bug {group.failure.signature.bug})" if group.failure.signature.bug else ""
        impact = next(iter(group.failure.impact), group.failure.message)
        if others := companions(group, self.totals.groups.values()):
            self._log(f"{group.id}  another symptom of {others[0].id}: {impact}")
        else:
            news = "failure" if known_bug(group.failure) is None else "known bug"
            progress.current().announce(f"{group.id}  {news} in {group.target}{planted}: {impact}")
        run, signature = group.failure.folder, group.failure.signature
        # The simulator checks only the core's guarantees.
        needs_hosts = signature.is_custom or catalog.is_from_plugin(signature.guarantee)
        if run and registry.is_simulated(signature.system) and not needs_hosts:
            for kind in follow_up.KINDS:
                self._plan(Job(f"{group.id}-{kind}", kind, SIMULATOR, group=group.id, run=run))
        elif run:
            self._plan_host_shrink(group, run)

    def continue_shrinking(self, group: FailureGroup) -> None:
        """Plans to continue shrinking the group on hosts, if the last session ran out of time for it."""
        if host_shrink.is_unfinished(group, self.plan):
            self._plan_host_shrink(group, host_shrink.last_result(group).source)

    def _plan_host_shrink(self, group: FailureGroup, run: str) -> None:
        """Plans to shrink the run in the folder `run`, unless the group has a pending job or its ensemble is gone."""
        if group.worker in self.plan.hosts.ensembles and not self.totals.has_pending(group):
            attempt = host_shrink.last_result(group).attempts + 1
            name = f"{group.id}-shrink" + (f"-{attempt}" if attempt > 1 else "")
            self._plan(Job(name, "shrink", group.worker, target=group.target, group=group.id, run=run))

    def _plan(self, job: Job) -> None:
        """Records a new job in the journal, and adds it to the waiting jobs."""
        self.append("plan", job=msgspec.to_builtins(job))
        self.waiting.append(self.totals.pending[job.id])

    def count_host_shrink(self, job: Job, result: FollowUp) -> None:
        """Records the result of a shrink on hosts in the journal, and logs it."""
        self.append("count", id=job.id, result=msgspec.to_builtins(result))
        self.counted = True
        self._log(f"{job.id}  {result.message}")

    def count_follow_up(self, job: Job, code: int, why: str) -> None:
        """Records the result of a replay or a simulated shrink. Retries a failed shrink once, with another run."""
        folder = self.folder / "failures" / job.group / job.kind
        result = follow_up.result_of(job, self.folder, code, why, folder)
        self.append("count", id=job.id, result=result)
        self.counted = True
        self._log(f"{job.id}  {result.get('narrative') or result.get('message')}")
        group = self.totals.group(job.group)
        retry_id = f"{job.group}-shrink-again"
        if job.kind == "shrink" and not result["ok"] and group is not None and job.id != retry_id:
            # A failure on hosts may not reproduce in the simulator, but another run of its group may.
            other = next((folder for folder in group.folders if folder != job.run), None)
            if other is not None:
                self._plan(Job(retry_id, "shrink", SIMULATOR, group=job.group, run=other))

    # ---- retention -------------------------------------------------------------------------------------------------

    def apply_retention(self) -> None:
        """Deletes the runs that exceed the plan's retention limits. Their records stay in the journal."""
        while name := retention.next_to_remove(self.totals, self.plan.retention):
            if not (self.folder / "runs").is_symlink():  # the campaign's folder may be untrusted
                shutil.rmtree(self.folder / "runs" / name, ignore_errors=True)
            self.append("thin", id=name)


def _setup_of(job: Job) -> tuple[str, Combination]:
    """Returns what decides which scenarios, pairs and probes a job can run: its hosts and its combination."""
    return job.worker, Combination(job.target, job.servers, job.fault_set, job.low_thresholds)


def _refuse_to_overwrite(folder: Path) -> None:
    """Raises UsageError if the folder has results, because an empty journal would reuse their ids and folders."""
    runs = folder / "runs"
    ran = runs.is_dir() and any(runs.iterdir())
    if ran or (folder / "summary.json").exists():
        content = "runs" if ran else "results (summary.json)"
        raise UsageError(
            f"the journal is empty, but the campaign's folder contains {content}; resuming would overwrite them",
            where=str(folder / journal.FILE),
            remedy="Restore the journal from a backup, or start a new campaign. Nothing was changed.",
        )
