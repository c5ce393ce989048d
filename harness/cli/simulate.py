"""`onethrone simulate`: one seed with its folder, a sweep over many, or the search for planted bugs."""

from __future__ import annotations

import functools
import json
import os
import re
import shlex
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from onethrone.checker import catalog
from onethrone.checker.model.results import Valid, format_duration
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.campaign.jobs.remote import cluster_noun, worker_cluster
from onethrone.harness.cli import ci_options
from onethrone.harness.cli.headings import GroupedCommand
from onethrone.harness.cli.options import (
    JSON,
    POLICY,
    QUIET,
    RESULTS,
    VERBOSE,
    Duration,
    RunPath,
    WholeNumber,
    flag,
    flags,
)
from onethrone.harness.plan.options import Options
from onethrone.harness.report.conclusion import LISTED_MAX, REASON_CHARS_MAX, conclusion
from onethrone.harness.report.formatting import truncate
from onethrone.harness.results import folder as folders
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.simulator.bug_search import (
    SIZES,
    BugSearchResults,
    budget_of,
    find_all_bugs,
    find_bug,
)
from onethrone.harness.simulator.nemesis import models_of
from onethrone.harness.simulator.parameters import generate_parameters
from onethrone.harness.simulator.run import schedule_for_seed
from onethrone.harness.simulator.simulated_run import NAME, SimulatedRun
from onethrone.harness.simulator.source_run import SourceRun, load_source_run
from onethrone.harness.simulator.sweep import SeedResult, Sweep, SweepSpec, SweepTally, classify, wilson
from onethrone.harness.systems.bug_names import check_bug
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal.printing import Row, colored, with_rows
from onethrone.harness.util.terminal.progress import Progress, current, time_left
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.schedule import ScheduleError

if TYPE_CHECKING:
    from onethrone.harness.report.outputs.ci_files import CiFiles

SAVED_MAX = 10
"""Maximum number of failing seeds whose folders a sweep saves. The others are listed with their commands."""
SHOWN_MAX = 20
"""Maximum number of failing seeds that -v shows."""
_GROUPS = re.compile(r"\d{1,3}(,\d{1,3})*(/\d{1,3}(,\d{1,3})*)*")
_WEIGHTS = re.compile(r"\d{1,3}=\d{1,4}(,\d{1,3}=\d{1,4})*")


@dataclass(frozen=True)
class _Options:
    """The command's options."""

    seed: int | None
    seeds: str | None
    until: float | None
    servers: int | None
    observers: int | None
    groups: str | None
    weights: str | None
    time_limit: float | None
    schedule: Path | None
    repeat: str | None
    bug: str | None
    jobs: int | None
    scheduler: str | None
    policy_options: Options
    results: Path
    ci: CiFiles | None
    as_json: bool
    quiet: bool

    @property
    def many(self) -> bool:
        """True if --seeds or --until asks for a sweep over many seeds."""
        return self.seeds is not None or self.until is not None

    @property
    def workers(self) -> int:
        """The number of worker processes: --jobs, or one per available core."""
        return self.jobs or len(os.sched_getaffinity(0))

    def check(self) -> None:
        """Raises UsageError for options that contradict each other."""
        if self.seed is not None and self.many:
            raise UsageError(
                "--seed cannot be combined with --seeds or --until",
                remedy="Use --seed for one run, and --seeds or --until for many.",
            )
        if self.repeat is not None and self.schedule is None:
            raise UsageError("there is no schedule to repeat", where="--repeat", remedy="Pass a run with --schedule.")


@click.command(
    "simulate",
    cls=GroupedCommand,
    headings={
        "Seeds": ["--seed", "--seeds", "--until", "--jobs", "--scheduler"],
        "Simulated cluster": ["--servers", "--observers", "--groups", "--weights", "--bug"],
    },
)
@click.option("--seed", type=WholeNumber(0, SEED_MAX), help="Run only this seed, and save the run even if it passes.")
@click.option(
    "--seeds",
    metavar="A:B",
    help="Run seeds A to B-1, and save the runs that fail. With --until, you can omit B. Default: 0:100.",
)
@click.option(
    "--until", metavar="10m", type=Duration(), help="Stop starting new runs after this long. Default: no limit."
)
@click.option(
    "--servers", type=WholeNumber(3, 99), help="Number of servers. Default: 5, or as many as the schedule needs."
)
@click.option(
    "--observers",
    type=WholeNumber(0, 50),
    help="Make the last N servers non-voting observers. Default: depends on the seed.",
)
@click.option("--groups", metavar="1,2,3/4,5,6/7,8,9", help="For hierarchical quorums: the server IDs in each group.")
@click.option(
    "--weights",
    metavar="4=2,9=0",
    help="For hierarchical quorums: voting weights, as ID=WEIGHT. Default: 1 for each server.",
)
@click.option(
    "--time-limit",
    metavar="60s",
    type=Duration(20, 86_400),
    help="The length of each run, in simulated time. Default: 60 s.",
)
@click.option(
    "--schedule",
    metavar="PATH",
    type=RunPath(needs_faults=True),
    help="Inject the faults from this schedule file or run folder instead of random ones.",
)
@flag("repeat")
@click.option(
    "--bug",
    metavar="NAME|all|none",
    help="Plant a known bug in every server (see `onethrone list bugs`). `all` searches for each bug in turn, except "
    "those that rarely show up. `none` removes the bug from the run that --schedule repeats.",
)
@click.option("--jobs", type=WholeNumber(1, 1024), help="Number of parallel processes. Default: one per core.")
@click.option("--scheduler", metavar="tcp://HOST:PORT", help=f"Run on the workers of this {cluster_noun()}.")
@flags(*POLICY)
@RESULTS
@ci_options.add_options
@JSON
@QUIET
@VERBOSE
def simulate_command(options: Options, **values: Any) -> int:
    """Run the built-in test server in a deterministic simulator. A simulated minute takes less than a second.

    \b
    Examples:
      # Run one seed, and save the run
      onethrone simulate --seed 7
      # Run 1,000 seeds, or as many as fit into 10 minutes
      onethrone simulate --seeds 0:1000
      onethrone simulate --until 10m
      # Inject the last run's faults with 200 different seeds
      onethrone simulate --schedule results/latest --seeds 0:200
      # Plant a bug, and search for a seed that exposes it
      onethrone simulate --bug half-quorum
    """
    return _simulate(_Options(policy_options=options, **values))


def _simulate(options: _Options) -> int:
    """Runs one seed, a sweep or a search for bugs, as the options say, and returns the exit code."""
    options.check()
    schedule = folders.resolve(options.schedule) if options.schedule else None  # saving a run moves `latest`
    source = load_source_run(schedule, options.repeat) if schedule is not None else SourceRun()
    seed = source.seed if options.seed is None and not options.many else options.seed
    spec = _sweep_spec(options, source, seed)
    for difference in source.differences(spec.bug):
        click.echo(f"onethrone: {schedule}: {difference}", err=True)
    saver = _RunSaver(spec, source, options.results, schedule, options.repeat)
    fixed_size = (
        options.servers or source.schedule or spec.settings.with_policy(source.settings.policy) != source.settings
    )
    sizes = (spec.servers,) if fixed_size else SIZES
    try:
        if seed is not None:
            return _run_one(saver, seed, options)
        if spec.schedule is None:  # a length that is too short is one error, not one for each seed
            schedule_for_seed(0, spec.servers, spec.settings, generate_parameters(0))
        else:  # and so is a fault that cannot be simulated
            models_of(spec.schedule)
        progress = Progress(quiet=options.quiet)
        if spec.bug == "all":
            return _find_all_bugs(spec, sizes, options, progress)
        if spec.bug and not (options.many or options.scheduler):
            return _find_one_bug(saver, sizes, progress, options)
        return _run_sweep(saver, source, options, progress)
    except ScheduleError as error:
        raise UsageError(str(error)) from None


def _sweep_spec(options: _Options, source: SourceRun, seed: int | None) -> SweepSpec:
    """Returns what to simulate: the `source` run from --schedule, overridden by the options. Raises UsageError."""
    world = source.overridden(
        servers=options.servers,
        observers=options.observers,
        groups=None if options.groups is None else _parse_groups(options.groups),
        weights=None if options.weights is None else _parse_weights(options.weights),
        time_limit_s=options.time_limit,
        bug=options.bug,
        policy_options=options.policy_options,
    )
    bug = world.bug
    check_bug(bug, "", "all")
    if bug == "all" and (seed is not None or options.until is not None or options.scheduler):
        raise UsageError(
            "--bug all cannot be combined with --seed, --until or --scheduler",
            remedy="It searches on this machine. Use --seeds to choose the seeds.",
        )
    return SweepSpec(world.servers, world.schedule, bug, world.settings, world.seed, world.parameters)


def _find_all_bugs(spec: SweepSpec, sizes: Sequence[int], options: _Options, progress: Progress) -> int:
    """Searches for each planted bug in clusters of these `sizes`, prints the result, and returns the exit code."""
    seeds = range(SEED_MAX) if options.seeds is None else _parse_seeds(options.seeds)
    progress.announce("searching for each planted bug, except the rare ones")
    with progress.as_current():
        result = find_all_bugs(spec, seeds, options.workers, progress.log, sizes)
    return _conclude(options, result.valid, result.headline, result.rows, result.to_json())


def _conclude(
    options: _Options,
    valid: Valid,
    headline: str,
    rows: Callable[[bool], list[Row]],
    result: dict[str, Any],
    warnings: Sequence[str] = (),
    *,
    interrupted: bool = False,
) -> int:
    """Prints the result of many runs, writes the CI files, and returns the exit code.

    `rows(verbose)` returns the rows of the summary, and `result` is the JSON output. `warnings` are codes.
    """
    color = "unknown" if valid is True and warnings else valid
    click.echo(json.dumps(result) if options.as_json else with_rows(colored(headline, color), rows(current().verbose)))
    if options.ci:
        options.ci.write_verdict(valid, with_rows(headline, rows(True)), warnings)
    return exit_codes.for_verdict(valid, interrupted=interrupted)


def _find_one_bug(saver: _RunSaver, sizes: Sequence[int], progress: Progress, options: _Options) -> int:
    """Searches for a seed that exposes one planted bug, saves and prints that run, and returns the exit code."""
    saver.check_place()
    with progress.working(f"looking for {saver.spec.bug}", at_most_s=budget_of(saver.spec)):
        search = find_bug(saver.spec, range(SEED_MAX), sizes)
    if search.seed is None:
        result = BugSearchResults((search,))
        return _conclude(options, result.valid, result.headline, result.rows, result.to_json())
    progress.log(f"found the bug: {search.description}")
    saver.spec = saver.spec._replace(servers=search.servers)
    return _run_one(saver, search.seed, options)


# ---- one seed --------------------------------------------------------------------------------------------------------


def _run_one(saver: _RunSaver, seed: int, options: _Options) -> int:
    """Simulates one seed, saves the run, prints its verdict, and returns the exit code."""
    started = time.monotonic()
    run, folder = saver.run_and_save(seed)
    wall_s = time.monotonic() - started
    if options.as_json:
        result = {
            "valid": run.valid,
            "outcome": run.verdict.outcome,
            "warnings": [warning.to_dict() for warning in run.verdict.warning_impact],
            "summary": run.verdict.summary,
            "seed": seed,
            "failovers": run.verdict.failovers,
            "violated": run.violated,
            "failures": run.failures,
            "run": str(folder),
            "folder": str(folder),
            "report": report_in(folder),
            "simulated_s": round(run.seconds, 3),
            "wall_s": round(wall_s, 3),
            "repeat": saver.command(seed),
        }
        click.echo(json.dumps(result))
    elif not (current().verbose or run.failures):
        click.echo(conclusion(folder, run.verdict, with_explanation=not options.quiet))
    else:
        click.echo(run.verdict.summary)
        for failure in run.failures:
            click.echo(f"  {failure.strip().splitlines()[-1]}")
        click.echo(f"{run.seconds:.1f} simulated seconds, {plural(run.messages, 'message')}, in {wall_s:.2f} s")
        click.echo(report_in(folder) or folder)
        click.echo(f"to repeat: {saver.command(seed)}")
    if options.ci:
        options.ci.write_run(folder, run.verdict, "\n".join(run.failures))
    return exit_codes.for_verdict(run.valid)


class _RunSaver:
    """Simulates single seeds and saves each as a run's folder."""

    def __init__(
        self,
        spec: SweepSpec,
        source: SourceRun,
        results: Path,
        schedule_path: Path | None,
        repeat: str | None,
    ) -> None:
        self.spec = spec
        self._results = results
        self._schedule_path = schedule_path
        self._repeat = repeat
        self._source = source

    def check_place(self) -> None:
        """Raises UsageError if the results folder is not writable."""
        folders.check_writable(self._results)

    def run_and_save(self, seed: int) -> tuple[SimulatedRun, Path]:
        """Simulates a seed, and returns the run and the folder in which it was saved."""
        return self.spec.recipe(seed).run_and_save(self._results, NAME)

    def command(self, seed: int | range) -> str:
        """Returns the shell command that repeats a seed or a range of seeds. It omits what the source run implies."""
        spec, source = self.spec, self._source.settings
        settings = spec.settings
        seeds = ["--seeds", f"{seed.start}:{seed.stop}"] if isinstance(seed, range) else ["--seed", str(seed)]
        argv = ["onethrone", "simulate", *seeds, "--servers", str(spec.servers)]
        if self._schedule_path is not None:
            argv += ["--schedule", str(self._schedule_path)]
        if settings.duration_s != source.duration_s:
            argv += ["--time-limit", f"{settings.duration_s:g}"]
        if (settings.observers, settings.swarm) != (source.observers, source.swarm):
            argv += ["--observers", str(settings.observers)]
        if settings.groups != source.groups:
            argv += ["--groups", "/".join(",".join(map(str, group)) for group in settings.groups)]
        if settings.weights != source.weights:
            argv += ["--weights", ",".join(f"{sid}={weight}" for sid, weight in settings.weights.items())]
        if spec.bug != self._source.bug:
            argv += ["--bug", spec.bug or "none"]
        if settings.policy != source.policy:
            argv += ["--fail-on", ",".join(settings.policy.fail_on) or "none"]
            argv += ["--accept", ",".join(settings.policy.accept) or "none"]
        if self._repeat:
            argv += ["--repeat", self._repeat]
        return shlex.join(argv)


# ---- many seeds ------------------------------------------------------------------------------------------------------


def _run_sweep(saver: _RunSaver, source: SourceRun, options: _Options, progress: Progress) -> int:
    """Simulates many seeds in parallel, saves failing runs at once, prints a summary, and returns the exit code."""
    seeds, until, workers, scheduler = options.seeds, options.until, options.workers, options.scheduler or ""
    until_s = float("inf") if until is None else until
    if seeds is None:
        seeds = "0:" if until is not None else "0:100"
    numbers = _parse_seeds(seeds)
    if isinstance(numbers, _Endless) and until is None:
        raise UsageError(f"--seeds {seeds} has no end", remedy="Use --seeds A:B, or limit the time with --until.")
    saver.check_place()
    connect = None
    if scheduler:
        connect = functools.partial(worker_cluster().pool, scheduler)
        workers = worker_cluster().capacity(scheduler, progress.quiet)
    total = len(numbers) if isinstance(numbers, range) else None
    failures = _FailingSeeds(saver, progress)

    def watch(tally: SweepTally) -> None:
        failures.save_new(tally, False)
        _show_tally(progress, total, until, tally)

    sweep = Sweep(saver.spec, numbers, jobs=workers, until_s=until_s, connect=connect, watch=watch)
    planted = f", with the planted bug {saver.spec.bug}" if saver.spec.bug else ""
    progress.announce(
        f"simulating {plural(total, 'seed') if total else 'seeds'} on {saver.spec.servers} servers{planted}"
    )
    with progress.task(total):
        tally = sweep.run()
    if tally.valid is True and not tally.failovers and saver.spec.schedule is None:
        tally.problems.append("no fault caused a failover; make sure that a quorum remains without the leader")
    # Inconclusive seeds come last, so that they do not use up the folders that failing seeds may need.
    tally.failing.sort(key=lambda result: (result.valid is not False, result.seed))
    failures.save_new(tally, False)
    failures.save_new(tally, "unknown")
    saved = failures.saved
    result = _sweep_json(saver, source, tally, saved, workers)
    rows = functools.partial(_sweep_rows, tally, result, _next_command(saver, tally, saved, numbers))
    return _conclude(
        options, tally.valid, _headline(tally), rows, result, tally.warning_codes, interrupted=tally.interrupted
    )


def _show_tally(progress: Progress, total: int | None, until_s: float | None, tally: SweepTally) -> None:
    """Updates the progress display with the numbers of finished, failing and inconclusive seeds, and the time left."""
    seeds = f"{tally.runs:,} of {plural(total, 'seed')}" if total else plural(tally.runs, "seed")
    text = f"{seeds}, {tally.counts[False] or 'none'} failing"
    if tally.counts["unknown"]:
        text += f", {tally.counts['unknown']} inconclusive"
    about_s = max(1.0, tally.wall_s * (total - tally.runs) / tally.runs) if total and tally.runs else None
    progress.update(text, tally.runs, time_left(about_s, None if until_s is None else until_s - tally.wall_s))


def _format_length(seconds: float) -> str:
    """Formats a duration in seconds, minutes or hours, whichever suits its size."""
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 3600:.1f} h" if seconds >= 7200 else f"{seconds / 60:.1f} min"


class _FailingSeeds:
    """Saves the first `SAVED_MAX` seeds of a sweep that did not pass, by simulating them again."""

    def __init__(self, saver: _RunSaver, progress: Progress) -> None:
        self.saved: dict[int, Path] = {}
        """The folder of each saved seed."""
        self._saver = saver
        self._progress = progress
        self._can_save = True

    def save_new(self, tally: SweepTally, valid: Valid) -> None:
        """Names and saves the seeds with this verdict that are not saved yet.

        A seed that cannot be saved or gives a different result is added to `tally.problems`.
        """
        for result in tally.failing:
            if len(self.saved) >= SAVED_MAX or not self._can_save:
                return
            # A seed without simulated time has crashed the simulator, and would do so again.
            if result.valid == valid and result.seconds and result.seed not in self.saved:
                self._save(result, tally)

    def _save(self, result: SeedResult, tally: SweepTally) -> None:
        """Saves one seed, and prints its folder."""
        try:
            with self._progress.as_current():
                run, folder = self._saver.run_and_save(result.seed)
        except (HarnessError, UsageError) as error:  # what was counted is worth more than a folder
            tally.problems.append(f"seed {result.seed} could not be saved: {error}")
            self._can_save = False
            return
        self.saved[result.seed] = folder
        outcome = f"violated {join_with_and(result.violated)}" if result.valid is False else "is inconclusive"
        self._progress.announce(f"seed {result.seed} {outcome}: {folder}")
        if classify(run)[1] != result.summary:
            tally.problems.append(
                f"seed {result.seed} gave a different result when repeated, so the simulator is not deterministic"
            )


def _sweep_json(
    saver: _RunSaver, source: SourceRun, tally: SweepTally, saved: dict[int, Path], workers: int
) -> dict[str, Any]:
    """Returns the result of a sweep as `--json` prints it. `saved` maps failing seeds to their folders."""
    spec = saver.spec
    runs = tally.runs
    reproduced = {}
    for guarantee in source.violated or (tuple(sorted(tally.violated)) if spec.schedule is not None else ()):
        low, high = wilson(tally.violated[guarantee], runs)
        reproduced[guarantee] = {
            "runs": tally.violated[guarantee],
            "of": runs,
            "share": round(tally.violated[guarantee] / runs, 4) if runs else None,
            "interval_95": [round(low, 4), round(high, 4)],
        }
    seeds = [
        {
            "seed": result.seed,
            "valid": result.valid,
            "violated": list(result.violated),
            "codes": list(result.codes),
            "summary": result.summary,
            "failures": list(result.failures),
            "run": str(saved[result.seed]) if result.seed in saved else None,
            "repeat": saver.command(result.seed),
        }
        for result in tally.failing
    ]
    return {
        "valid": tally.valid,
        "summary": f"{_headline(tally)} {tally.longest.sentence}".rstrip(),
        "seeds": runs,
        "failovers": tally.failovers,
        "counts": {str(valid).lower() if valid != "unknown" else "unknown": n for valid, n in tally.counts.items()},
        "violated": dict(sorted(tally.violated.items())),
        "codes": dict(tally.codes.most_common()),
        "warnings": {code: tally.warnings[code] for code in tally.warning_codes},
        "failing": [seed for seed in seeds if seed["valid"] is False],
        "inconclusive": [seed for seed in seeds if seed["valid"] == "unknown"],
        "reproduced": reproduced,
        "canary": {"runs": tally.canary_runs, "found": tally.canary_found},
        "problems": tally.problems,
        "workers": workers,
        "worker_deaths": tally.deaths,
        "simulated_s": round(tally.seconds, 1),
        "messages": tally.messages,
        "wall_s": round(tally.wall_s, 2),
        "core_s": round(tally.core_s, 2),
        "seeds_per_s": round(runs / tally.wall_s, 2) if tally.wall_s else None,
        "simulated_s_per_s": round(tally.seconds / tally.wall_s, 1) if tally.wall_s else None,
        "simulated_s_per_core_s": round(tally.seconds / tally.core_s, 1) if tally.core_s else None,
    }


def _headline(tally: SweepTally) -> str:
    """Returns a sweep's verdict as one sentence that starts with PASSED, FAILED or INCONCLUSIVE."""
    seeds = plural(tally.runs, "seed")
    if tally.valid is False:
        guarantees = join_with_and([guarantee for guarantee, _ in tally.violated.most_common()])
        return f"FAILED: {tally.counts[False]:,} of {seeds} violated {guarantees}."
    if tally.valid == "unknown":
        unknown = (
            [f"{tally.counts['unknown']:,} of {seeds} neither passed nor failed"] if tally.counts["unknown"] else []
        )
        return f"INCONCLUSIVE: {'; '.join([*tally.problems, *unknown]) or 'nothing was run'}."
    if tally.warning_codes:
        code = tally.warning_codes[0]
        return f"PASSED WITH WARNINGS: {catalog.title_of(code)} in {tally.warnings[code]:,} of {seeds}."
    if not tally.failovers:
        return f"PASSED: no violations in {seeds}, but no failover was tested."
    return f"PASSED: no violations in {seeds} and {plural(tally.failovers, 'failover')}."


def _next_command(saver: _RunSaver, tally: SweepTally, saved: dict[int, Path], seeds: Iterable[int]) -> str:
    """Returns the command to suggest after a sweep: shrink or repeat a failure, or try the next seeds. May be empty."""
    if tally.failing:
        first = tally.failing[0]
        can_shrink = first.valid is False and first.seed in saved
        return shlex.join(["onethrone", "shrink", str(saved[first.seed])]) if can_shrink else saver.command(first.seed)
    if tally.warning_codes:
        return saver.command(tally.first_with_warning[tally.warning_codes[0]])
    if tally.valid is True and isinstance(seeds, range) and seeds.stop + len(seeds) <= SEED_MAX:
        return saver.command(range(seeds.stop, seeds.stop + len(seeds)))
    return ""


def _sweep_rows(tally: SweepTally, result: dict[str, Any], next_command: str, verbose: bool) -> list[Row]:
    """Returns the labeled rows of a sweep's summary for the terminal. `result` is what `--json` prints."""
    failing, listed = result["failing"] + result["inconclusive"], None if verbose else LISTED_MAX
    impact = [f"{catalog.title_of(code)} ({plural(seeds, 'seed')})" for code, seeds in result["codes"].items()]
    reasons = [f"seed {first.seed}: {first.summary.strip().splitlines()[-1]}" for first in tally.failing[:1]]
    outage_s = tally.longest.leaderless_s
    saved = next((failure["run"] for failure in failing if failure["run"]), None)
    details = _sweep_details(result) if verbose and tally.runs else ()
    return [
        ("Reason", [truncate(reason, REASON_CHARS_MAX) for reason in reasons] if tally.valid == "unknown" else ""),
        ("Impact", impact[:listed]),
        ("Also", tally.problems if tally.valid is False else ""),
        ("Warning", [f"{code} in {plural(seeds, 'seed')}" for code, seeds in result["warnings"].items()]),
        ("Rate", [_rate(*item) for item in result["reproduced"].items()][:listed]),
        ("Outage", f"at most {format_duration(outage_s)} without a leader" if outage_s and not failing else ""),
        ("Tested", f"{plural(tally.runs, 'seed')}, {_format_length(tally.seconds)} of simulated time"),
        *details,
        ("Report", str((saved and (report_in(Path(saved)) or saved)) or "")),
        ("Next", next_command),
    ]


def _rate(guarantee: str, rate: dict[str, Any]) -> str:
    """Describes how many runs violated a guarantee, with the 95% confidence interval."""
    low, high = (f"{100 * end:.0f}" for end in rate["interval_95"])
    runs = f"{rate['runs']:,} of {plural(rate['of'], 'run')}"
    return f"the {guarantee} guarantee was violated in {runs} (95% confidence: {low}% to {high}%)"


def _sweep_details(result: dict[str, Any]) -> Iterator[Row]:
    """Yields the extra summary rows for -v: the self-test, the speed, retried batches, and each failing seed."""
    canary = result["canary"]
    if canary["runs"]:
        yield (
            "Canary",
            f"a bug planted as a self-test was found in {canary['found']:,} of {plural(canary['runs'], 'run')}",
        )
    yield "Speed", f"{result['seeds_per_s']} seeds/s on {plural(result['workers'], 'worker')}, for {result['wall_s']} s"
    if result["worker_deaths"]:
        yield "Retried", plural(result["worker_deaths"], "batch whose worker died", "batches whose workers died")
    for failing in (result["failing"] + result["inconclusive"])[:SHOWN_MAX]:
        failures = [failure.strip().splitlines()[-1] for failure in failing["failures"]]
        summary = failing["summary"].strip().splitlines()[0]
        yield f"Seed {failing['seed']}", [summary, *failures, failing["run"] or "", failing["repeat"]]


# ---- parsing options -------------------------------------------------------------------------------------------------


class _Endless(Iterable[int]):
    """The seeds from `first` upward, for an open range such as `--seeds 0:`."""

    def __init__(self, first: int) -> None:
        self._first = first

    def __iter__(self) -> Iterator[int]:
        return iter(range(self._first, SEED_MAX))


def _parse_seeds(text: str) -> range | _Endless:
    """Parses `--seeds`. As in a Python range, "0:1000" excludes 1000. "0:" has no end. Raises UsageError."""
    match = re.fullmatch(r"([0-9]+):([0-9]+)?", text.strip())
    if match is None:
        raise UsageError(f"--seeds {text!r}: expected a range such as 0:1000, which runs seeds 0 to 999")
    if any(len(n.lstrip("0")) > 10 or int(n) > SEED_MAX for n in match.groups("0")):
        raise UsageError(f"--seeds {text[:50]}: the highest seed is {SEED_MAX}", remedy="Use smaller seeds.")
    first = int(match[1])
    if match[2] is None:
        return _Endless(first)
    if not first < int(match[2]):
        raise UsageError(f"--seeds {text}: the range is empty; the second number must be greater than the first")
    return range(first, int(match[2]))


def _parse_groups(text: str) -> tuple[tuple[int, ...], ...]:
    """Parses `--groups`, such as "1,2,3/4,5,6", into the server IDs of each group. Raises UsageError."""
    if not _GROUPS.fullmatch(text):
        raise UsageError(f"--groups {text!r}: expected the server IDs in each group, as in 1,2,3/4,5,6/7,8,9")
    return tuple(tuple(map(int, group.split(","))) for group in text.split("/"))


def _parse_weights(text: str) -> dict[int, int]:
    """Parses `--weights`, such as "4=2,9=0", into weights by server ID. Raises UsageError."""
    if not _WEIGHTS.fullmatch(text):
        raise UsageError(f"--weights {text!r}: expected ID=WEIGHT pairs, as in 4=2,9=0")
    return {int(sid): int(weight) for sid, weight in (pair.split("=") for pair in text.split(","))}
