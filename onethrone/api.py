"""Run, simulate and check clusters from Python. Import these names directly from `onethrone`.

Example:
    ```python
    from onethrone import simulate

    run = simulate(seed=3)
    assert run.valid, run.summary
    assert max(election.duration_s for election in run.elections) < 60
    ```
"""

from __future__ import annotations

import contextlib
import os
import random
from collections.abc import Iterator, Sequence
from functools import cached_property
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, TypedDict, Unpack, cast, overload

from msgspec import Meta

from onethrone.checker import history
from onethrone.checker import verdict as checker
from onethrone.checker.guarantees.custom import GuaranteeFunction, NotTested, Violation, with_ops
from onethrone.checker.history import HistoryError, Op
from onethrone.checker.history.custom import unprefixed
from onethrone.checker.model.results import Reason, Valid
from onethrone.extension import PluginError
from onethrone.harness import HarnessError, Message, Option, RunWarning, UsageError, as_keyword
from onethrone.harness.plan import custom, warning_policy, written_schedule
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.keywords import check_keywords
from onethrone.harness.plan.options import WEEK_S, Options, Repeat, RunOptions, ScheduleData, Seed, StrPath
from onethrone.harness.report.changes.record import LeaderChange
from onethrone.harness.report.elections.leader_changes import leader_changes
from onethrone.harness.results import verdict_file
from onethrone.harness.results.rerun import report_path, rerun_command
from onethrone.harness.runs.options import plan_of, results_of, run_path
from onethrone.harness.runs.reservation import reserved
from onethrone.harness.systems.bug_names import check_bug
from onethrone.harness.util.process import embedding, exit_codes
from onethrone.harness.util.terminal.progress import Progress
from onethrone.harness.workloads.custom import Client, Operation
from onethrone.harness.workloads.interface import OperationFailed
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.schedule import ScheduleError

if TYPE_CHECKING:
    from onethrone.harness.simulator.recipe import RunRecipe
    from onethrone.harness.simulator.source_run import SourceRun

__all__ = [
    "Client",
    "LeaderChange",
    "NotTested",
    "Op",
    "Operation",
    "OperationFailed",
    "Options",
    "Reason",
    "Run",
    "Violation",
    "check",
    "load",
    "run",
    "simulate",
]


class _Inconclusive(str):
    """A string that equals "unknown" but is falsy, so that `assert run.valid` fails for an inconclusive run."""

    def __bool__(self) -> bool:
        return False


class Run:
    """A finished run and its verdict. `run`, `simulate`, `check`, `load` and `Cluster.result` return one.

    You can pass it wherever a run's path is expected, as in `check(run)` or `schedule=run`.

    Attributes:
        folder: The absolute path of the run's folder.
    """

    def __init__(self, path: Path, verdict: checker.Verdict) -> None:
        """Wrap a verdict.

        Args:
            path: A run's folder, or a history file.
            verdict: The run's verdict, in an internal format.
        """
        self._path = path.resolve()
        self.folder = self._path if self._path.is_dir() else self._path.parent
        self.verdict = verdict

    def __fspath__(self) -> str:
        return str(self._path)

    def __repr__(self) -> str:
        return f"<Run {self.folder}: {self.summary}>"

    @property
    def valid(self) -> Valid:
        """True if the run passed, False if it failed, or "unknown" if it was inconclusive.

        The string "unknown" is falsy here, so `assert run.valid` succeeds only for a run that passed, with or without
        warnings.
        """
        valid = self.verdict.valid
        return valid if isinstance(valid, bool) else cast(Valid, _Inconclusive(valid))

    @property
    def outcome(self) -> str:
        """The verdict in one word: "passed", "warnings" (passed with warnings), "failed" or "inconclusive"."""
        return self.verdict.outcome

    @property
    def summary(self) -> str:
        """The verdict in a few sentences."""
        return self.verdict.summary

    @property
    def failovers(self) -> int | None:
        """The number of failovers that a fault caused and that had a deadline. None for runs of older releases."""
        return self.verdict.failovers

    @property
    def seed(self) -> int | None:
        """The run's random seed, or None if its history does not record one."""
        return cast("int | None", self.verdict.run.get("seed"))

    @property
    def report(self) -> Path | None:
        """The path of the HTML report, or None if there is no report."""
        return report if (report := report_path(self._path)).is_file() else None

    @property
    def command(self) -> str:
        """The shell command that repeats the run."""
        return rerun_command(self._path)

    @cached_property
    def violations(self) -> list[Violation]:
        """The violations, most severe first, in the same order as in the report. At most 100 per guarantee."""
        return with_ops(self.verdict.worst_first, self.ops())

    @cached_property
    def warnings(self) -> list[Violation]:
        """The harmful findings that do not fail the run, worst first. Pass `fail_on` to make them violations."""
        return with_ops(self.verdict.warnings, self.ops())

    @cached_property
    def accepted(self) -> list[Violation]:
        """The warnings that `accept` names, in time order."""
        return with_ops([finding for finding in self.verdict.noted if finding.level == "accepted"], self.ops())

    @cached_property
    def fault_impact(self) -> list[Violation]:
        """The consequences of faults that changed a server's data, in time order. They do not fail the run."""
        return with_ops(self.verdict.fault_impact, self.ops())

    @property
    def inconclusive(self) -> list[Reason]:
        """The reasons why the run is inconclusive, or would be if it had not failed."""
        return list(self.verdict.inconclusive)

    @property
    def uncertainties(self) -> list[Reason]:
        """The reasons in `inconclusive`, except those that only mean something was not tried.

        `no-fault` is left out only if no fault was requested. Faults that were requested have to take effect.
        """
        not_tried = {"not-tested", *self.verdict.election.mild_reasons}
        if not self.verdict.counts.get("faults"):
            not_tried.add("no-fault")
        return [reason for reason in self.verdict.inconclusive if reason.code not in not_tried]

    @property
    def untested(self) -> list[str]:
        """The names of the guarantees that the run never exercised, so they neither passed nor failed."""
        return [result.name for result in self.verdict.results if result.checked and not result.tested]

    @property
    def longest_without_leader_s(self) -> float | None:
        """The longest time without a leader after the first election. None if there never was a leader."""
        return self.verdict.longest.leaderless_s

    @property
    def longest_without_write_s(self) -> float | None:
        """The longest time without an acknowledged write after the first election. None if no client wrote."""
        return self.verdict.longest.without_write_s

    @property
    def boot_s(self) -> float | None:
        """The time from the first server's start to the first leader. None if there never was a leader."""
        return self.verdict.longest.boot_s

    @cached_property
    def elections(self) -> list[LeaderChange]:
        """Every leader change, in time order, starting with the initial election."""
        return leader_changes(op for op in self.ops() if not op.custom)

    def ops(self) -> Iterator[Op]:
        """Read the run's history one op at a time, without loading it all into memory.

        Yields:
            Each op, ordered by `Op.index`. Reports from hosts arrive with a delay, so sort by `Op.time` if you need
            time order.

        Raises:
            UsageError: The history is missing or corrupt.
        """
        with _as_usage_errors():
            yield from unprefixed(history.read(self._path))

    def write_ci_files(self, *, junit: StrPath | None = None, summary: StrPath | None = None) -> None:
        """Write result files for CI, like the options `--junit` and `--summary`.

        Args:
            junit: Write JUnit XML to this file, replacing its contents.
            summary: Append a Markdown summary to this file.

        Raises:
            UsageError: A file cannot be written, or the history is missing.
        """
        from onethrone.harness.report.outputs.ci_files import CiFiles

        ci = CiFiles(None if junit is None else Path(junit), None if summary is None else Path(summary))
        with as_library():
            ci.write_run(self._path, self.verdict)


@overload
def run(system: StrPath | None = None, **options: Unpack[RunOptions]) -> Run: ...
@overload
def run(system: StrPath | None = None, **options: object) -> Run: ...  # with the keywords of plug-ins
def run(system: StrPath | None = None, **options: object) -> Run:
    """Start a cluster, inject faults, and check the result, like `onethrone run`.

    Args:
        system: The system under test, such as "etcd". Default: the plan's system, or the built-in server.
        options: Any other keyword of `Options`.

    Returns:
        The finished run, whether or not it passed. Its warnings are also issued as `RunWarning`.

    Raises:
        UsageError: An option is invalid, or the hosts do not support what you asked for.
        HarnessError: A host could not be healed, or the run could not finish and found no violation.
        KeyboardInterrupt: You pressed Ctrl-C. The hosts are healed and the partial run is checked first.
    """
    from onethrone.harness.runs.run import execute

    given = cast(Options, {"system": system, **options})
    check_keywords(given, Options)
    with as_library(), contextlib.ExitStack() as resources:
        plan, notices = plan_of(given, resources)
        progress = Progress(quiet=True)
        for notice in notices:
            progress.log(Message(notice).spelled(as_keyword))
        resources.enter_context(reserved(host_spec(plan.hosts), progress.log, os.getpid()))
        outcome = execute(plan, results_of(given).absolute(), progress, keep=bool(given.get("keep")))
    where = f"Partial results are in {outcome.folder.path}."
    if outcome.interrupted:
        raise KeyboardInterrupt(" ".join(filter(None, [where, outcome.repair])))
    if outcome.repair or outcome.exit_code == exit_codes.HARNESS_FAILED:
        problems = filter(None, [outcome.spelled_failure(as_keyword), outcome.repair, outcome.verdict.summary])
        raise HarnessError("\n".join(problems), remedy=where)
    return _with_warnings_issued(Run(outcome.folder.path, outcome.verdict))


def describe_warnings(finished: Run, report: Path) -> dict[str, str]:
    """Returns the message of a `RunWarning` for each type of warning in a run, by code."""
    return {
        impact.code: f"{impact.code}: {impact.text}\nReport: {report}\n"
        f'Pass fail_on="{impact.code}" to fail such runs, or accept="{impact.code}" if this is expected.'
        for impact in finished.verdict.warning_impact
    }


def _with_warnings_issued(finished: Run) -> Run:
    """Issues a `RunWarning` for each type of warning in a run, so that no test passes silently, and returns the run."""
    for message in describe_warnings(finished, finished.report or finished.folder).values():
        embedding.warn_caller(message, RunWarning)
    return finished


class _SimulationOptions(TypedDict):
    """The types and ranges of the keywords of `simulate`, for validating them at run time."""

    seed: Seed
    servers: Annotated[int, Meta(ge=3, le=99)]
    observers: Annotated[int, Meta(ge=0, le=50)]
    bug: str
    time_limit_s: Annotated[float, Meta(ge=1, le=WEEK_S)]
    schedule: StrPath | ScheduleData
    repeat: Repeat
    fail_on: str | Sequence[str]
    accept: str | Sequence[str]
    results: StrPath
    name: str


def simulate(
    *,
    seed: int | None = None,
    servers: int | None = None,
    observers: int | None = None,
    bug: str | None = None,
    time_limit_s: float | None = None,
    schedule: StrPath | ScheduleData | None = None,
    repeat: Repeat | None = None,
    fail_on: str | Sequence[str] | None = None,
    accept: str | Sequence[str] | None = None,
    results: StrPath = "results",
    name: str = "simulated",
) -> Run:
    """Run the built-in server in the simulator, like `onethrone simulate --seed N`.

    This needs no hosts, and the same arguments always produce the same history.

    Args:
        seed: The random seed, which determines everything that happens. Default: the seed of the simulated run in
            `schedule`, or a new seed.
        servers: The number of servers. Default: 5, or as many as the schedule needs.
        observers: Make the last N servers non-voting observers. Default: depends on the seed.
        bug: A bug to plant in every server (see `onethrone list bugs`). "none" removes the bug from the run that
            `schedule` repeats.
        time_limit_s: The length of a generated schedule, in simulated seconds. Default: 60.
        schedule: The faults to inject, as for `run`. Default: generated from the seed.
        repeat: Pass "times" to reuse the wait times that a run recorded, instead of waiting for recovery again.
        fail_on: The codes of the warnings that fail the run, or "all".
        accept: The codes of the warnings that are expected, or "all".
        results: The folder in which runs are saved.
        name: The subfolder of `results` for this run.

    Returns:
        The finished run, whether or not it passed.

    Raises:
        UsageError: An argument is invalid, or the schedule comes from a run of another system.
    """
    check_keywords(locals(), _SimulationOptions)
    from onethrone.harness.simulator.recipe import RunRecipe
    from onethrone.harness.simulator.source_run import DURATION_MAX_S

    if (time_limit_s or 0) > DURATION_MAX_S:
        raise UsageError(f"must be at most {DURATION_MAX_S:.0f} simulated seconds", where="time_limit_s")
    with as_library(), contextlib.ExitStack() as resources:
        source = _source_run(schedule, repeat, servers, seed, resources)
        if seed is None:
            seed = random.SystemRandom().randint(0, SEED_MAX) if source.seed is None else source.seed
        world = source.overridden(
            servers=servers,
            observers=observers,
            time_limit_s=time_limit_s,
            bug=bug,
            policy_options={"fail_on": fail_on, "accept": accept},
        )
        check_bug(world.bug, "")
        for difference in source.differences(world.bug):
            embedding.notify(f"{schedule}: {difference}")
        recipe = RunRecipe(seed, world.servers, world.schedule, world.bug, world.settings, world.parameters_for(seed))
        run = _run_simulation(recipe, Path(results), name)
    return _with_warnings_issued(run)


def _source_run(
    schedule: StrPath | ScheduleData | None,
    repeat: Repeat | None,
    servers: int | None,
    seed: int | None,
    resources: contextlib.ExitStack,
) -> SourceRun:
    """Loads the run or schedule that `simulate` repeats. A schedule that is given as data gets a temporary file."""
    from onethrone.harness.simulator.source_run import SourceRun, load_source_run

    if isinstance(schedule, str | PathLike):
        return load_source_run(run_path(Path(schedule)), repeat)
    if schedule is not None:
        return load_source_run(written_schedule.as_file(schedule, servers or 5, seed or 0, resources), repeat)
    if repeat is not None:
        remedy = Message("Pass a run with ", Option("schedule"), ".")
        raise UsageError("there is no schedule to repeat", where="repeat", remedy=remedy)
    return SourceRun()


def _run_simulation(recipe: RunRecipe, results: Path, name: str) -> Run:
    from onethrone.harness.simulator.parameters import generate_parameters
    from onethrone.harness.simulator.run import schedule_for_seed

    if recipe.schedule is None:
        # A trial schedule rejects a time limit that is too short before the run has a folder to leave behind.
        schedule_for_seed(recipe.seed, recipe.servers, recipe.settings, generate_parameters(recipe.seed))
    simulated, folder = recipe.run_and_save(results, name)
    return Run(folder, simulated.verdict)


def check(
    path: StrPath,
    *,
    guarantees: Sequence[GuaranteeFunction | str] = (),
    fail_on: str | Sequence[str] | None = None,
    accept: str | Sequence[str] | None = None,
    trust: bool = False,
) -> Run:
    """Check a saved run again, like `onethrone check`. The run's files are not modified.

    Args:
        path: A run's folder, a pack, or a history file. A pack is unpacked next to its zip file.
        guarantees: Custom guarantees to check in addition to the run's own. If the run has one with the same name,
            yours replaces it.
        fail_on: The codes of the warnings that fail the run, or "all". Default: the same as in the run.
        accept: The codes of the warnings that are expected, or "all". Default: the same as in the run.
        trust: Load the run's custom guarantees even if the run is untrusted, which executes their code.

    Returns:
        The run, with the new verdict.

    Raises:
        UsageError: The history at `path` is missing or corrupt, or one of `guarantees` cannot be loaded.
    """
    options = {"guarantees": guarantees, "fail_on": fail_on, "accept": accept, "trust": trust}
    check_keywords(options, Options)
    with as_library():
        located = run_path(Path(path))
        policy = warning_policy.of_run(located, options)
        functions = custom.guarantees_of_run(located, guarantees, trusted=trust)
        return Run(located, checker.check(located, guarantees=functions, policy=policy))


def load(path: StrPath) -> Run:
    """Load a saved run with its original verdict. This never executes code from the run's folder.

    Args:
        path: A run's folder, or a pack. If it has no verdict in the current format, its history is checked now.

    Returns:
        The run.

    Raises:
        UsageError: The run at `path` is missing or corrupt.
    """
    with as_library():
        located = run_path(Path(path))
        history.locate(located)
        return Run(located, verdict_file.read(located / "results.json") or checker.check(located))


@contextlib.contextmanager
def _as_usage_errors() -> Iterator[None]:
    """Turns a HistoryError, ScheduleError or PluginError from the block into a UsageError."""
    try:
        yield
    except (HistoryError, ScheduleError, PluginError) as error:
        raise UsageError(str(error)) from None


@contextlib.contextmanager
def as_library() -> Iterator[None]:
    """Runs the block as library code, which leaves the caller's process-wide state alone.

    Errors are reworded to name Python keywords instead of command-line options.
    """
    try:
        with embedding.embedded(), _as_usage_errors():
            yield
    except (UsageError, HarnessError) as error:
        error.spell(as_keyword)
        raise
