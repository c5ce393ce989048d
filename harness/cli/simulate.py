"""`onethrone simulate`: one seed with its folder, a sweep over many, or the search for planted bugs."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec

from onethrone.checker.plural import plural
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.cli.durations import Duration
from onethrone.harness.cli.options import RESULTS, RunPath, dask_workers
from onethrone.harness.common import exit_codes
from onethrone.harness.common.bug_names import check_bug
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.results import folder as folders
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.results.explanation import Explanation
from onethrone.harness.simulator import ensembles, summary
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.bug_search import SIZES, CatalogueResult, find_all_bugs, find_bug, with_bug
from onethrone.harness.simulator.clock import SECOND
from onethrone.harness.simulator.guided.search import RUNS
from onethrone.harness.simulator.parameters import Branch, draw_parameters
from onethrone.harness.simulator.progress import SeedsProgress
from onethrone.harness.simulator.simulated_run import SimulatedRun
from onethrone.harness.simulator.source_run import SourceRun
from onethrone.harness.simulator.source_run import load_source_run as given_by
from onethrone.harness.simulator.sweep import Sweep, SweepSpec, SweepTally, classify, wilson
from onethrone.nemesis.schedule import SEED_MAX, ScheduleError

KEPT_MAX = 10
"""Folders of failing seeds that a sweep keeps; the others are named, with the command that repeats them."""


@click.command("simulate")
@click.option(
    "--seed", type=click.IntRange(0, SEED_MAX), help="Run this seed, and keep its folder whatever the verdict."
)
@click.option("--seeds", metavar="A:B", help="Run seeds A to B-1, and keep those that fail. Omit B for no limit.")
@click.option("--until", metavar="10m", type=Duration(), help="Start no new runs after this long. Default: no limit.")
@click.option("--servers", type=click.IntRange(3, 99), help="Number of servers. Default: 5, or the schedule's.")
@click.option(
    "--observers", type=click.IntRange(0, 50), help="Make the last N servers observers. Default: the seed decides."
)
@click.option("--groups", metavar="1,2,3/4,5,6/7,8,9", help="Hierarchical quorums: the server ids of each group.")
@click.option("--weights", metavar="4=2,9=0", help="Hierarchical quorums: weights that are not 1.")
@click.option(
    "--time-limit",
    metavar="60s",
    type=Duration(20, 86_400),
    help="Length of the schedule that each seed draws, in simulated time. Default: 60 s.",
)
@click.option(
    "--schedule",
    metavar="PATH",
    type=RunPath(),
    help="Inject these faults: a schedule, or a run's folder.",
)
@click.option(
    "--bug",
    metavar="NAME|all|none",
    help="Plant this bug in every server. all: search for each bug in turn. none: leave out the bug of the run that"
    " --schedule names.",
)
@click.option(
    "--search",
    "how",
    type=click.Choice(["random", "guided"]),
    help="random: each seed is one run. guided: each seed is a search of 2,000 runs, which aims faults at rare"
    " states. Default: random; guided for a rare --bug, unless you give --seed or --schedule.",
)
@click.option(
    "--branches",
    metavar="12.5:7,30:2",
    help="Switch to these random seeds at these times, so that the run goes on differently.",
)
@click.option(
    "--explain/--no-explain",
    default=True,
    help="Explain in the report when a failure became inevitable, and how the nearest passing run differs."
    " This takes a few seconds.",
)
@click.option("--jobs", type=click.IntRange(1, 1024), help="Number of processes. Default: one per core.")
@click.option("--scheduler", metavar="tcp://HOST:PORT", help="Run on the workers of this Dask cluster.")
@RESULTS
@click.option("--name", default="simulated", help="Name of the runs' folder in the results.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on standard output.")
@click.option("--quiet", is_flag=True, help="Print nothing but the result.")
def simulate_command(
    seed: int | None,
    seeds: str | None,
    until: float | None,
    servers: int | None,
    observers: int | None,
    groups: str | None,
    weights: str | None,
    time_limit: float | None,
    schedule: Path | None,
    bug: str | None,
    how: str | None,
    branches: str | None,
    explain: bool,
    jobs: int | None,
    scheduler: str | None,
    results: Path,
    name: str,
    as_json: bool,
    quiet: bool,
) -> int:
    """Run our election server in a simulator: a simulated minute of the same protocol core takes under 0.2 s.

    \b
      onethrone simulate --seed 7
      onethrone simulate --seeds 0:1000
      onethrone simulate --until 10m
      onethrone simulate --until 10m --search guided
      onethrone simulate --schedule results/latest --seeds 0:200
      onethrone simulate --bug half-quorum
      onethrone simulate --bug half-quorum --seeds 0:100
      onethrone simulate --bug all
    """
    many = seeds is not None or until is not None
    _check_alone(seed, many, branches)
    guided = None if how is None else how == "guided"
    _check_guided(guided, seed, schedule)
    schedule = folders.resolve(schedule) if schedule is not None else None  # the first run that is kept moves `latest`
    given = given_by(schedule) if schedule is not None else SourceRun()
    if seed is None and not many:
        seed = given.seed
    settings = given.settings
    if observers is not None:
        settings = msgspec.structs.replace(settings, observers=observers, swarm=False)
    if groups is not None:
        settings = msgspec.structs.replace(settings, groups=ensembles.parse_groups(groups))
    if weights is not None:
        settings = msgspec.structs.replace(settings, weights=ensembles.parse_weights(weights))
    if time_limit is not None:
        settings = msgspec.structs.replace(settings, duration_s=time_limit)
    spec = SweepSpec(
        servers or given.servers or 5,
        given.schedule,
        given.bug if bug is None else "" if bug == "none" else bug,
        settings,
        bool(guided),
    )
    ensembles.check_ensemble(spec.servers, settings)
    check_bug(spec.bug, "", "all")
    for difference in given.differences(spec.bug):
        click.echo(f"onethrone: {schedule}: {difference}", err=True)
    if spec.bug == "all" and (seed is not None or until is not None or scheduler):
        raise UsageError("--bug all looks for each bug over --seeds on this machine: no --seed, --until, --scheduler")
    if spec.bug not in ("", "all") and seed is None:
        spec = with_bug(spec, spec.bug, guided)
    workers = jobs or len(os.sched_getaffinity(0))
    keeper = _Keeper(spec, given, results, name, schedule, ensembles.parse_branches(branches or ""), workers * explain)
    try:
        if seed is not None:
            return _one(keeper, keeper.recipe(seed), as_json)
        progress = SeedsProgress(quiet)
        sizes = (spec.servers,) if servers or given.schedule or settings != given.settings else SIZES
        if spec.bug and spec.bug != "all" and not (many or scheduler):
            return _one_bug(keeper, sizes, progress, as_json)
        if spec.bug == "all":
            numbers = range(SEED_MAX) if seeds is None else _seeds(seeds)
            found = find_all_bugs(spec, numbers, workers, progress.log, sizes, guided)
            click.echo(json.dumps(found.to_json()) if as_json else found.summary)
            return exit_codes.of(found.valid)
        return _many(keeper, given, seeds, until, workers, scheduler or "", progress, as_json)
    except ScheduleError as error:
        raise UsageError(str(error)) from None


def _check_alone(seed: int | None, many: bool, branches: str | None) -> None:
    """Whether what is said of one run is said of one."""
    if seed is not None and many:
        raise UsageError("--seed is one run; --seeds and --until are many", remedy="Give one or the other.")
    if branches is not None and seed is None:
        raise UsageError("--branches belong to the run of one seed", remedy="Give that --seed, too.")


def _check_guided(guided: bool | None, seed: int | None, schedule: Path | None) -> None:
    """Whether a guided search is left to make its own runs."""
    if guided and seed is not None:
        raise UsageError("--seed is one run, and a guided search is many", remedy=f"Give --seeds {seed}:{seed + 1}.")
    if guided and schedule is not None:
        raise UsageError("a guided search makes its own schedules", remedy="Leave out --schedule.")


def _one_bug(keeper: _Keeper, sizes: Sequence[int], progress: SeedsProgress, as_json: bool) -> int:
    """Looks for one bug, and keeps the run that shows it."""
    keeper.check_place()
    if keeper.spec.guided:
        progress.log(f"looking for {keeper.spec.bug} by guided search; this may take a few minutes")
    found = find_bug(keeper.spec, range(SEED_MAX), sizes)
    if found.recipe is None:
        text = f"{found.bug} broke no {found.promise} in {plural(found.runs, 'run')}, {found.took_s:.1f} s of a core"
        click.echo(json.dumps(CatalogueResult((found,)).to_json()) if as_json else text)
        return exit_codes.of("unknown")
    progress.log(f"{found.in_words} of a core")
    keeper.spec = keeper.spec._replace(servers=found.servers)
    return _one(keeper, found.recipe if found.guided else keeper.recipe(found.recipe.seed), as_json)


# ---- one seed --------------------------------------------------------------------------------------------------------


def _one(keeper: _Keeper, recipe: RunRecipe, as_json: bool) -> int:
    keeper.check_branches(recipe)
    began, seed = time.monotonic(), recipe.seed
    run, folder = keeper.keep(recipe)
    wall_s = time.monotonic() - began
    if not as_json:  # the explanation takes seconds
        click.echo(run.verdict.summary)
    explained = keeper.explain(recipe, run, folder)
    if as_json:
        result = {
            "valid": run.valid,
            "summary": run.verdict.summary,
            "seed": seed,
            "broken": run.broken,
            "failures": run.failures,
            "run": str(folder),
            "folder": str(folder),
            "report": report_in(folder),
            "simulated_s": round(run.seconds, 3),
            "wall_s": round(wall_s, 3),
            "reached": run.reached,
            "repeat": keeper.command(seed, folder),
        } | ({"explained": msgspec.to_builtins(explained)} if explained else {})
        click.echo(json.dumps(result))
    else:
        for failure in run.failures:
            click.echo(f"  {failure.strip().splitlines()[-1]}")
        for line in explained.in_words() if explained else ():
            click.echo(line)
        click.echo(f"{run.seconds:.1f} simulated seconds, {plural(run.messages, 'message')}, in {wall_s:.2f} s")
        click.echo(report_in(folder) or folder)
        click.echo(f"again: {keeper.command(seed, folder)}")
    return exit_codes.of(run.valid)


class _Keeper:
    """Runs a seed of the sweep again, keeps its folder, and explains why it failed."""

    def __init__(
        self,
        spec: SweepSpec,
        given: SourceRun,
        results: Path,
        name: str,
        schedule_path: Path | None,
        branches: tuple[Branch, ...],
        explaining: int,
    ) -> None:
        """`explaining`: the number of processes that explain a failure; 0: none is explained."""
        self.spec = spec
        self._results = results
        self._name = name
        self._schedule_path = schedule_path
        self._given = given
        self._branches = branches
        self._explaining = explaining

    def check_place(self) -> None:
        """Raises UsageError where nothing could be kept, before anything is run."""
        folders.check_writable(self._results)

    def check_branches(self, recipe: RunRecipe) -> None:
        """Raises UsageError for a time of --branches that the run does not reach; only running it tells."""
        if self._branches and (last_s := self._branches[-1].at / SECOND) > (end_s := recipe.run().seconds):
            raise UsageError(
                f"the run ends at {end_s:.3f} s, before {last_s:g} s",
                where="--branches",
                remedy="Give an earlier time.",
            )

    def keep(self, recipe: RunRecipe) -> tuple[SimulatedRun, Path]:
        folder = folders.create(self._results, self._name)
        with folder.in_progress():
            try:
                run = recipe.run(save_to=folder.path)
            except OSError as error:
                raise HarnessError(f"{folder.path}: the run cannot be kept: {error.strerror or error}") from None
        return run, folder.path

    def recipe(self, seed: int) -> RunRecipe:
        spec = self.spec
        parameters = self._given.parameters_for(seed)
        if self._branches:
            parameters = parameters or draw_parameters(seed)
            earlier = (branch for branch in parameters.branches or () if branch.at <= self._branches[0].at)
            parameters = msgspec.structs.replace(parameters, branches=(*earlier, *self._branches))
        return RunRecipe(seed, spec.servers, spec.schedule, spec.bug, spec.settings, parameters)

    def explain(self, recipe: RunRecipe, run: SimulatedRun, folder: Path) -> Explanation | None:
        """Why a kept run failed; None: it did not, or nobody wants to know."""
        if run.valid is not False or not self._explaining:
            return None
        from onethrone.harness.simulator.explain import explain_if_possible

        return explain_if_possible(recipe, run, folder, self._explaining)

    def command(self, seed: int, folder: Path | None) -> str:
        """What repeats the seed.  A run that a guided search found is repeated from its folder, if it has one."""
        from onethrone.harness.simulator.repeat import repeat_command

        spec, given, path = self.spec, self._given, self._schedule_path
        if spec.guided and folder is not None:
            return rerun_command(folder)
        return repeat_command(
            seed, spec.servers, spec.bug, spec.settings, path, given.settings, given.bug, self._branches, spec.guided
        )


# ---- many seeds ------------------------------------------------------------------------------------------------------


def _many(
    keeper: _Keeper,
    given: SourceRun,
    seeds: str | None,
    until: float | None,
    workers: int,
    scheduler: str,
    progress: SeedsProgress,
    as_json: bool,
) -> int:
    until_s = float("inf") if until is None else until
    if seeds is None:
        seeds = "0:" if until is not None else "0:8" if keeper.spec.guided else "0:100"
    numbers = _seeds(seeds)
    if isinstance(numbers, _Endless) and until is None:
        raise UsageError(f"--seeds {seeds} has no end", remedy="Give --seeds A:B, or how long with --until.")
    keeper.check_place()
    if scheduler:
        workers = dask_workers(scheduler, progress.quiet)
    sweep = Sweep(keeper.spec, numbers, jobs=workers, until_s=until_s, scheduler=scheduler, watch=progress.told)
    if keeper.spec.guided:
        progress.log(f"each seed is a guided search of up to {plural(RUNS, 'run')}")
    progress.begin(len(numbers) if isinstance(numbers, range) else None, until_s)
    try:
        tally = sweep.run()
    finally:
        progress.end()
    kept = _keep_failing(keeper, tally)
    result = _result(keeper, given, tally, kept, workers)
    click.echo(json.dumps(result) if as_json else summary._format_sweep(result))
    return exit_codes.of(tally.valid)


def _keep_failing(keeper: _Keeper, tally: SweepTally) -> dict[int, Path]:
    """Folders of the first failing seeds.  A seed that ends otherwise this time is a defect of ours, and is said."""
    kept: dict[int, Path] = {}
    tally.failing.sort(key=lambda ended: (ended.valid is not False, ended.seed))
    for ended in [ended for ended in tally.failing if ended.seconds][:KEPT_MAX]:
        recipe = ended.recipe or keeper.recipe(ended.seed)
        try:
            run, folder = keeper.keep(recipe)
        except (HarnessError, UsageError) as error:  # what was counted is worth more than a folder
            tally.problems.append(f"seed {ended.seed} could not be kept: {error}")
            break
        if not kept:  # one explanation takes as long as a hundred seeds
            keeper.explain(recipe, run, folder)
        kept[ended.seed] = folder
        if classify(run)[1] != ended.summary:
            tally.problems.append(
                f"seed {ended.seed} ended otherwise when it was run again: the simulator is not deterministic"
            )
    return kept


def _result(
    keeper: _Keeper, given: SourceRun, tally: SweepTally, kept: dict[int, Path], workers: int
) -> dict[str, Any]:
    from onethrone.harness.simulator import coverage_points

    spec = keeper.spec
    runs = tally.runs
    again = {}
    for promise in given.broken or (tuple(sorted(tally.broken)) if spec.schedule is not None else ()):
        low, high = wilson(tally.broken[promise], runs)
        again[promise] = {
            "runs": tally.broken[promise],
            "of": runs,
            "share": round(tally.broken[promise] / runs, 4) if runs else None,
            "interval_95": [round(low, 4), round(high, 4)],
        }
    return {
        "valid": tally.valid,
        "summary": summary._summary(tally),
        "seeds": runs,
        "runs": tally.simulations,
        "counts": {str(valid).lower() if valid != "unknown" else "unknown": n for valid, n in tally.counts.items()},
        "broken": dict(sorted(tally.broken.items())),
        "codes": dict(tally.codes.most_common()),
        "failing": [
            {
                "seed": ended.seed,
                "valid": ended.valid,
                "broken": list(ended.broken),
                "codes": list(ended.codes),
                "summary": ended.summary,
                "failures": list(ended.failures),
                "run": str(kept[ended.seed]) if ended.seed in kept else None,
                "repeat": keeper.command(ended.seed, kept.get(ended.seed)),
            }
            for ended in tally.failing
        ],
        "again": again,
        "canary": {"runs": tally.canary_runs, "found": tally.canary_found},
        "troubles": tally.problems,
        "reached": dict(sorted(tally.reached.items())),
        "never_reached": coverage_points.unreached(tally.reached),
        "workers": workers,
        "deaths_of_workers": tally.deaths,
        "simulated_s": round(tally.seconds, 1),
        "messages": tally.messages,
        "wall_s": round(tally.wall_s, 2),
        "core_s": round(tally.core_s, 2),
        "seeds_per_s": round(runs / tally.wall_s, 2) if tally.wall_s else None,
        "simulated_s_per_s": round(tally.seconds / tally.wall_s, 1) if tally.wall_s else None,
        "simulated_s_per_core_s": round(tally.seconds / tally.core_s, 1) if tally.core_s else None,
    }


# ---- what is given ---------------------------------------------------------------------------------------------------


class _Endless(Iterable[int]):
    def __init__(self, first: int) -> None:
        self._first = first

    def __iter__(self) -> Iterator[int]:
        return iter(range(self._first, SEED_MAX))


def _seeds(text: str) -> range | _Endless:
    """ "0:1000" without the last one, as Python's ranges; "0:" has no end."""
    match = re.fullmatch(r"([0-9]+):([0-9]+)?", text.strip())
    if match is None:
        raise UsageError(f"--seeds {text!r}: give A:B, the first seed and the one after the last, as in 0:1000")
    if any(len(n.lstrip("0")) > 10 or int(n) > SEED_MAX for n in match.groups("0")):
        raise UsageError(f"--seeds {text[:50]}: a seed is at most {SEED_MAX}", remedy="Give smaller ones.")
    first = int(match[1])
    if match[2] is None:
        return _Endless(first)
    if not first < int(match[2]):
        raise UsageError(f"--seeds {text}: there is no seed from {first} up to {match[2]}")
    return range(first, int(match[2]))
