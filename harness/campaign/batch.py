"""A batch of simulated runs: random seeds, or a guided search.

A batch has a range of the campaign's seeds, and makes one run for each. A random batch simulates that very seed. A
guided batch starts a search (`harness.simulator.guided`) with its first seed, and each further seed stands for the
search's next run. The rules:

1.  The journal `runs/<id>/seeds.jsonl` has two lines per seed: `{"seed": 7}` before the run, and `{"seed": 7,
    "outcome": {...}}` after it. When all are done, their sum is saved as `outcome.json`, and the journal is removed.
2.  A batch that was killed resumes after the last seed that has an outcome. A search is a function of its seed, so it
    catches up by repeating its earlier runs, which are not counted again.
3.  A run that was started `TRIES` times and never finished must crash or hang. It counts as unknown, and is skipped.
4.  A search ends with a run that is not valid. The next seed starts a new search.
5.  A short run of a search does not follow from its own seed. So it is saved even if it is only unknown, and its
    elections are not measured: the report could not say how to repeat a slow one.
"""

from __future__ import annotations

import contextlib
import os
import pickle
import shutil
import subprocess
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path

import msgspec

from onethrone.harness import describe_unexpected
from onethrone.harness.campaign import coverage
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.journal import SEEDS, Job, read_spec
from onethrone.harness.campaign.outcome import JobOutcome, JobProblem, failure_of
from onethrone.harness.campaign.plan import PLAN, CampaignPlan, Deadlines, simulator_settings
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.series.child import ChildProcess
from onethrone.harness.series.journal import Journal, lines
from onethrone.harness.simulator.guided import search
from onethrone.harness.simulator.parameters import draw_parameters
from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun

TRIES = 2
_UNKNOWN = "unknown"
"""Stands for a signature's key where folders of unknown runs are counted."""


class SeedRecord(msgspec.Struct, omit_defaults=True):
    """A line of `seeds.jsonl`."""

    seed: int
    outcome: JobOutcome | None = None
    before: int = 0
    """Number of earlier runs in the same search."""


def simulate(campaign: Path, folder: Path) -> None:
    """Run the remaining seeds of the batch in this folder.  Raises OSError."""
    spec = read_spec(folder)
    job = spec.job
    total, done, attempts = _read_progress(folder / SEEDS)
    batch = _Batch(read_plan(campaign / PLAN), job, campaign, folder, dict(spec.saved))
    for failure in total.failures:
        batch.saved[failure.signature.key] = batch.saved.get(failure.signature.key, 0) + bool(failure.folder)
    batch.saved[_UNKNOWN] = sum(bool(problem.folder) for problem in total.unknowns)
    with contextlib.closing(Journal(folder / SEEDS)) as journal:
        for seed in range(job.seed + done, job.seed + job.seeds):
            if len(attempts) >= TRIES:
                problem = _problem(f"its process died or hung, {TRIES} times", job, attempts[-1])
                outcome = JobOutcome(unknown=1, harness=[problem])
            else:
                if attempts:
                    batch.catch_up(attempts[-1])
                journal.append(SeedRecord(seed, before=batch.search_runs))
                outcome = batch.next(seed)
            journal.append(SeedRecord(seed, outcome))
            total.add(outcome)
            attempts = []
    total.bytes = outcomes.size_of(folder)
    outcomes.save(total, folder)
    (folder / SEEDS).unlink()


def abandon(folder: Path, job: Job, problem: JobProblem) -> JobOutcome:
    """The outcome of a batch that cannot continue. Its remaining runs count as unknown."""
    try:
        total, _, _ = _read_progress(folder / SEEDS)
    except (OSError, msgspec.DecodeError):
        total = JobOutcome()
    total.unknown += job.seeds - total.runs
    total.harness.append(problem)
    with contextlib.suppress(OSError):  # it is counted all the same
        outcomes.save(total, folder)
    return total


def _problem(why: str, job: Job, record: SeedRecord) -> JobProblem:
    if not job.guided:
        return JobProblem(why, record.seed)
    return JobProblem(f"in run {record.before + 1} of this seed's search: {why}", record.seed - record.before)


def _read_progress(path: Path) -> tuple[JobOutcome, int, list[SeedRecord]]:
    """The sum of the finished seeds, their number, and a record for each attempt at the next seed."""
    total, done = JobOutcome(), 0
    attempts: list[SeedRecord] = []
    for line in lines(path) if path.exists() else ():
        record = msgspec.json.decode(line, type=SeedRecord)
        if record.outcome is None:
            attempts.append(record)
        else:
            done, attempts = done + 1, []
            total.add(record.outcome)
    return total, done, attempts


class _Batch:
    """Simulates seeds one by one. `saved` is the number of saved folders, by the key of a signature."""

    def __init__(self, plan: CampaignPlan, job: Job, campaign: Path, folder: Path, saved: dict[str, int]) -> None:
        self._plan, self._job = plan, job
        self._campaign, self._folder = campaign, folder
        self.saved = saved
        self._runs: Iterator[tuple[RunRecipe, SimulatedRun]] = iter(())
        self.search_runs = 0
        """Number of runs in the current search so far."""

    def catch_up(self, record: SeedRecord) -> None:
        """Repeat a search up to the run of this record."""
        for seed in range(record.seed - record.before, record.seed):
            self._run(seed)
            (self._folder / SEEDS).touch()  # or the controller would think that it hangs

    def next(self, seed: int) -> JobOutcome:
        """Run one seed. Raises OSError if the disk is full; the batch can resume later."""
        outcome, record = JobOutcome(), SeedRecord(seed, before=self.search_runs)
        try:
            self._count(*self._run(seed), outcome)
        except OSError:
            raise
        except Exception as error:  # noqa: BLE001 - a bug of ours must name its seed, and lose no other seed
            traceback.print_exc()
            if not outcome.invalid:
                outcome = JobOutcome(unknown=1)
            outcome.harness.append(_problem(f"the simulator failed: {describe_unexpected(error)}", self._job, record))
        if not outcome.valid:
            self._runs, self.search_runs = iter(()), 0
        return outcome

    def _run(self, seed: int) -> tuple[RunRecipe, SimulatedRun]:
        plan, job = self._plan, self._job
        kinds = plan.fault_sets[job.fault_set]
        recipe = RunRecipe(
            seed, job.servers, None, job.bug, simulator_settings(plan, plan.target(job.target), job.servers)
        )
        if not job.guided:
            recipe = recipe._replace(parameters=draw_parameters(seed, kinds))
            return recipe, recipe.run()
        step = next(self._runs, None)
        if step is None:
            self._runs, self.search_runs = search.runs(recipe, kinds=kinds), 0
            step = next(self._runs)
        self.search_runs += 1
        return step

    def _count(self, recipe: RunRecipe, run: SimulatedRun, outcome: JobOutcome) -> None:
        job, short = self._job, recipe.schedule is not None
        outcome.seconds, outcome.ops, outcome.coverage_points = (
            run.seconds,
            len(run.ops),
            {} if job.bug else run.reached,
        )
        crash = run.failures[0].strip().splitlines()[-1] if run.failures else ""
        valid = run.verdict.valid_among_many
        outcome.judged("unknown" if valid is True and crash else valid)
        outcome.note_checked(run.verdict)
        if run.verdict.violations:
            failure = failure_of(run.verdict, self._plan.target(job.target), job.bug, run.seed)
            outcome.failed(failure)
            failure.folder = "" if job.canary else self._save(recipe, failure.signature.key)
        elif not outcome.valid:
            folder = self._save(recipe, _UNKNOWN) if short else ""
            outcome.unknowns.append(JobProblem(crash or run.verdict.summary, run.seed, folder))
        if not job.bug:
            outcome.longest = run.verdict.longest
            with warn_on_error(f"the coverage of seed {run.seed} cannot be counted"):
                outcome.coverage = coverage_of(run, job)
            if short:
                outcome.coverage.elections, outcome.coverage.slowest = {}, []

    def _save(self, recipe: RunRecipe, key: str) -> str:
        """Save the run, and return its folder relative to the campaign; "" if enough of its kind are saved.

        Another process does it, so that saved runs come from the sources and not from `harness.simulator.compiled`.
        """
        folder = self._folder / str(recipe.seed)
        shutil.rmtree(folder, ignore_errors=True)  # half of it may be there, from before a kill
        if self.saved.get(key, 0) >= self._plan.retention.failing_seeds:
            return ""
        folder.mkdir()
        argv = [sys.executable, "-P", "-m", "onethrone.harness.cli.worker", str(os.getpid()), "save", str(folder)]
        error = subprocess.run(argv, input=pickle.dumps(recipe), stdout=subprocess.PIPE, check=True).stdout
        if error:
            raise pickle.loads(error)
        self.saved[key] = self.saved.get(key, 0) + 1
        return str(folder.relative_to(self._campaign))


def save_run(folder: Path) -> None:
    """Run the pickled recipe on standard input into the folder. An OSError is pickled to standard output."""
    try:
        pickle.load(sys.stdin.buffer).run(save_to=folder)
    except OSError as error:
        pickle.dump(error, sys.stdout.buffer)


def coverage_of(run: SimulatedRun, job: Job) -> coverage.Coverage:
    """The coverage of one simulated run."""
    covered = coverage.of(run.ops)
    drawn = coverage.checksum(run.planned)
    for election in covered.slowest:
        election.run, election.seed, election.drawn = f"seed {run.seed}", run.seed, drawn
        election.target, election.fault_set, election.servers = job.target, job.fault_set, job.servers
    return covered


class BatchProcess(ChildProcess):
    """The child of a batch.  Each run renews its deadline, since `seeds.jsonl` then grows or is touched."""

    def __init__(self, campaign: Path, folder: Path, deadlines: Deadlines) -> None:
        super().__init__(["simulate", str(campaign), folder.name], folder, deadlines.end_s)
        self._path = folder / SEEDS
        self._seed_s = deadlines.seed_s
        self._seen = (-1, -1)

    def poll(self) -> int | None:
        try:
            status = self._path.stat()
            seen = status.st_size, status.st_mtime_ns
        except OSError:
            seen = 0, 0
        if seen != self._seen:
            self._seen = seen
            self.allow(self._seed_s, "one simulated run")
        return super().poll()
