"""A batch of simulated runs: random seeds, or a guided search.

The model.  A batch has a range of the campaign's seeds, and makes one run for each.  A random batch simulates that very
seed.  A guided batch begins a search (`harness.simulator.guided`) with its first seed, and each further seed stands for
the search's next run.  The rules:

1.  `runs/<id>/seeds.jsonl` has two lines a seed: `{"seed": 7}` before its run, and `{"seed": 7, "outcome": {...}}`
    when that is judged.  When all are done, their sum is `outcome.json`, and the file of seeds goes.
2.  A batch that was killed goes on after the seeds that have an outcome.  The run that was under way is made again.
    A search is a function of its seed, so it gets there by repeating its earlier runs, which are not counted again.
3.  A run that was begun `TRIES` times and never ended kills its process, or hangs.  It is unknown, and is left out.
4.  A search ends with a run that is not valid.  The next seed begins a new one.
5.  A short run of a search does not follow from its own seed.  So it is kept even if it is only unknown, and its
    elections are not measured: the report could not say how to repeat a slow one.
"""

from __future__ import annotations

import contextlib
import io
import os
import pickle
import shutil
import subprocess
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path

import msgspec

from onethrone.checker.history import Op
from onethrone.harness import describe_unexpected
from onethrone.harness.campaign import coverage
from onethrone.harness.campaign import outcome as outcomes
from onethrone.harness.campaign.journal import SEEDS, Job, read_spec
from onethrone.harness.campaign.outcome import JobOutcome, JobProblem, failure_of
from onethrone.harness.campaign.plan import PLAN, CampaignPlan, simulator_settings
from onethrone.harness.campaign.plan import read as read_plan
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.guided import search
from onethrone.harness.simulator.parameters import draw_parameters
from onethrone.harness.simulator.simulated_run import SimulatedRun

TRIES = 2
_UNKNOWN = "unknown"
"""Stands for a signature's key where folders of unknown runs are counted."""


class SeedRecord(msgspec.Struct, omit_defaults=True):
    """Of the file of seeds."""

    seed: int
    outcome: JobOutcome | None = None
    before: int = 0
    """Number of runs that its search made before it."""


def simulate(campaign: Path, folder: Path) -> None:
    """Does what is left of the batch in this folder.  Raises OSError."""
    spec = read_spec(folder)
    job = spec.job
    total, done, begun = _so_far(folder / SEEDS)
    batch = _Batch(read_plan(campaign / PLAN), job, campaign, folder, dict(spec.kept))
    for failure in total.failures:
        batch.kept[failure.signature.key] = batch.kept.get(failure.signature.key, 0) + bool(failure.folder)
    batch.kept[_UNKNOWN] = sum(bool(trouble.folder) for trouble in total.unknowns)
    with (folder / SEEDS).open("ab", buffering=0) as file:
        for seed in range(job.seed + done, job.seed + job.seeds):
            if len(begun) >= TRIES:
                trouble = _trouble(f"its process died or hung, {TRIES} times", job, begun[-1])
                one = JobOutcome(unknown=1, harness=[trouble])
            else:
                if begun:
                    batch.catch_up(begun[-1])
                _append(file, SeedRecord(seed, before=batch.made))
                one = batch.next(seed)
            _append(file, SeedRecord(seed, one))
            total.add(one)
            begun = []
    total.bytes = outcomes.size_of(folder)
    outcomes.save(total, folder)
    (folder / SEEDS).unlink()


def abandon(folder: Path, job: Job, trouble: JobProblem) -> JobOutcome:
    """What a batch that cannot go on has found.  Its other runs are unknown."""
    try:
        total, _, _ = _so_far(folder / SEEDS)
    except (OSError, msgspec.DecodeError):
        total = JobOutcome()
    total.unknown += job.seeds - total.runs
    total.harness.append(trouble)
    with contextlib.suppress(OSError):  # it is counted all the same
        outcomes.save(total, folder)
    return total


def _trouble(why: str, job: Job, line: SeedRecord) -> JobProblem:
    if not job.guided:
        return JobProblem(why, line.seed)
    return JobProblem(f"in run {line.before + 1} of this seed's search: {why}", line.seed - line.before)


def _append(file: io.FileIO, line: SeedRecord) -> None:
    """Raises OSError.  What is written of a line then is taken away when the batch goes on."""
    left = memoryview(msgspec.json.encode(line) + b"\n")
    while left:
        left = left[file.write(left) or 0 :]


def _so_far(path: Path) -> tuple[JobOutcome, int, list[SeedRecord]]:
    """The sum of the seeds that are done, their number, and a line for each time that the next one was begun."""
    total, done = JobOutcome(), 0
    begun: list[SeedRecord] = []
    if not path.exists():
        return total, done, begun
    whole = 0
    decoder = msgspec.json.Decoder(SeedRecord)
    with path.open("rb") as file:
        for text in file:
            if not text.endswith(b"\n"):
                break  # cut by a kill
            whole += len(text)
            line = decoder.decode(text)
            if line.outcome is None:
                begun.append(line)
            else:
                done, begun = done + 1, []
                total.add(line.outcome)
    os.truncate(path, whole)
    return total, done, begun


class _Batch:
    """Makes the runs.  `kept` is the number of folders that there are of each signature."""

    def __init__(self, plan: CampaignPlan, job: Job, campaign: Path, folder: Path, kept: dict[str, int]) -> None:
        self._plan, self._job = plan, job
        self._campaign, self._folder = campaign, folder
        self.kept = kept
        self._runs: Iterator[tuple[RunRecipe, SimulatedRun]] = iter(())
        self.made = 0
        """Number of runs that the present search has made."""

    def catch_up(self, line: SeedRecord) -> None:
        """Repeats the search of a line up to its run."""
        for seed in range(line.seed - line.before, line.seed):
            self._run(seed)
            (self._folder / SEEDS).touch()  # for the controller, which would take it for hung

    def next(self, seed: int) -> JobOutcome:
        """Raises OSError: there is no room, so the batch ends here, and goes on when there is some."""
        found, line = JobOutcome(), SeedRecord(seed, before=self.made)
        try:
            self._count(*self._run(seed), found)
        except OSError:
            raise
        except Exception as error:  # noqa: BLE001 - a defect of ours must name its seed, and lose no other
            traceback.print_exc()
            if not found.invalid:
                found = JobOutcome(unknown=1)
            found.harness.append(_trouble(f"the simulator failed: {describe_unexpected(error)}", self._job, line))
        if not found.valid:
            self._runs, self.made = iter(()), 0
        return found

    def _run(self, seed: int) -> tuple[RunRecipe, SimulatedRun]:
        plan, job = self._plan, self._job
        kinds = plan.mixes[job.mix]
        recipe = RunRecipe(
            seed, job.servers, None, job.bug, simulator_settings(plan, plan.setting(job.setting), job.servers)
        )
        if not job.guided:
            recipe = recipe._replace(parameters=draw_parameters(seed, kinds))
            return recipe, recipe.run()
        made = next(self._runs, None)
        if made is None:
            self._runs, self.made = search.runs(recipe, kinds=kinds), 0
            made = next(self._runs)
        self.made += 1
        return made

    def _count(self, recipe: RunRecipe, run: SimulatedRun, found: JobOutcome) -> None:
        job, short = self._job, recipe.schedule is not None
        found.seconds, found.ops, found.marks = run.seconds, len(run.ops), {} if job.bug else run.reached
        core = run.failures[0].strip().splitlines()[-1] if run.failures else ""
        found.judged("unknown" if run.valid is True and core else run.valid)
        if run.verdict.violations:
            failure = failure_of(run.verdict, self._plan.setting(job.setting), job.bug, run.seed)
            found.failed(failure)
            failure.folder = "" if job.canary else self._keep(recipe, failure.signature.key)
        elif not found.valid:
            kept = self._keep(recipe, _UNKNOWN) if short else ""
            found.unknowns.append(JobProblem(core or run.verdict.summary, run.seed, kept))
        if not job.bug:
            found.longest = run.verdict.longest
            with warn_on_error(f"the coverage of seed {run.seed} cannot be counted"):
                found.coverage = coverage_of(run.ops, job, run.seed)
            if short:
                found.coverage.elections, found.coverage.slowest = {}, []

    def _keep(self, recipe: RunRecipe, key: str) -> str:
        """The run's folder, in the campaign's; "" if there are enough of its kind.

        Another process makes it, since what is kept is the sources' doing (`harness.simulator.compiled`).
        """
        folder = self._folder / str(recipe.seed)
        shutil.rmtree(folder, ignore_errors=True)  # half of it may be there, from before a kill
        if self.kept.get(key, 0) >= self._plan.retention.failing_seeds:
            return ""
        folder.mkdir()
        words = [sys.executable, "-P", "-m", "onethrone.harness.cli.worker", str(os.getpid()), "keep", str(folder)]
        said = subprocess.run(words, input=pickle.dumps(recipe), stdout=subprocess.PIPE, check=True).stdout
        if said:
            raise pickle.loads(said)
        self.kept[key] = self.kept.get(key, 0) + 1
        return str(folder.relative_to(self._campaign))


def save_run(folder: Path) -> None:
    """Runs the recipe on standard input into the folder.  An OSError goes to standard output."""
    try:
        pickle.load(sys.stdin.buffer).run(save_to=folder)
    except OSError as error:
        pickle.dump(error, sys.stdout.buffer)


def coverage_of(ops: list[Op], job: Job, seed: int) -> coverage.Coverage:
    """What the simulated run of this seed reached."""
    found = coverage.of([msgspec.structs.replace(op) for op in ops if op.process.__class__ is not int])
    for stretch in found.slowest:
        stretch.run, stretch.seed = f"seed {seed}", seed
        stretch.setting, stretch.mix, stretch.servers = job.setting, job.mix, job.servers
    return found
