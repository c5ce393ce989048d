"""A series: runs on hosts, in a folder that a later command can resume.

    with Series(folder, "search", progress, jobs=4) as series:
        while ended := series.advance(wanted(series.records, series.running)):   # earlier commands' records, too
            print(ended.result().summary)

    tried.jsonl                  the journal: a `RunRecord` for each run
    runs/<name>/<UTC time>/      each run, as `onethrone run` leaves it
    .running/<number>/           the files of each run in progress (`harness.series.process`)

The rules:

1.  Each run has a child process, with a deadline for each phase.  A run that misses one is recorded as a failure of
    the harness.
2.  Runs go side by side as far as the pool has room (`harness.series.pool`), but only on hosts that are made for them.
3.  Ctrl-C, SIGTERM and SIGHUP stop all runs, which heal their hosts and are recorded.  Then the series ends.
4.  So does a run that leaves a fault on the hosts, or whose process dies: the next one could not be trusted.
    However the series ends, no run outlives it.
5.  To resume, open the same folder.  A run whose parent was killed has stopped by itself, but is not in the journal.
    It is judged and recorded then, as interrupted unless its history is complete.
6.  Only one process has a folder open at a time.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import FrameType
from typing import NamedTuple, Self

import msgspec
from msgspec.structs import replace

from onethrone import _old_files
from onethrone.checker.history import JSON_ERRORS, HistoryError, describe_json_error
from onethrone.checker.schema import InvalidValue
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.common import files, signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.hosts.provision.registry import is_local
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan, system_of, time_limit_s
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.runs.checking import write_verdict
from onethrone.harness.runs.scheduling.run_schedule import load_schedule
from onethrone.harness.series import journal
from onethrone.harness.series.child import INTERRUPTED, POLL_S, stop_orphans
from onethrone.harness.series.deadlines import RunDeadlines
from onethrone.harness.series.pool import Pool
from onethrone.harness.series.process import RunProcess
from onethrone.harness.series.record import RUN_PATH, RunRecord
from onethrone.nemesis import schedule as schedules
from onethrone.nemesis.schedule import Schedule

JOURNAL, RUNS, RUNNING, PAGE = "tried.jsonl", "runs", ".running", "report.html"
DEADLINES = RunDeadlines(length_s=0.0, hosts_s=3600.0, slack_s=1800.0, check_s=3600.0, end_s=300.0)
"""A last resort, since a run bounds its own waits.  The first run may have to build an image, or a release."""
_INCOMPLETE = ("cut-off", "ended-early")
"""The codes of the reasons which say that a history ends before its schedule."""


class Request(NamedTuple):
    """A run to make."""

    plan: Plan
    schedule: Schedule | None = None
    """The faults, in place of those that the plan names or would draw."""
    shown: bool = False
    """Show the run's own progress, as `onethrone run` does."""
    refuse_logs: bool = True
    """See `harness.runs.run.execute`."""


class Ended(NamedTuple):
    """A run that is over."""

    request: Request
    took_s: float
    outcome: RunRecord | BaseException

    def result(self) -> RunRecord:
        """Its record, which is in the series by now.

        Raises:
            KeyboardInterrupt: The run was interrupted.
            HarnessError: The run left a fault on the hosts, it could not begin, or its process died.
            UsageError: The plan cannot run, or not on these hosts.
        """
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        if self.outcome.repair:
            raise HarnessError(self.outcome.repair)
        if self.outcome.interrupted:
            raise KeyboardInterrupt
        return self.outcome


class _Started(NamedTuple):
    request: Request
    process: RunProcess
    folder: Path
    at: float


class Series:
    """The runs in one folder.  Use it as a context manager, which holds the folder's lock.

    Attributes:
        records: Every run that has a history, in the order in which they were recorded.
        pool: It says how many runs may go side by side.
    """

    def __init__(
        self, folder: Path, noun: str, progress: Progress, trust: Trust = NO_TRUST, jobs: int | None = 1
    ) -> None:
        """Open a folder, new or not.  `noun` names the series in errors, and `jobs` is for its `Pool`.

        Raises:
            UsageError: The folder cannot be written, its journal is damaged, or `journal.lock` refuses it.
            HarnessError: There is no room to record an earlier run.
        """
        self.folder = folder
        self._progress = progress
        self.pool = Pool(jobs)
        self._running = folder.resolve() / RUNNING
        self._started: list[_Started] = []
        self._numbers = itertools.count(1)
        with contextlib.ExitStack() as resources:
            try:
                folder.mkdir(parents=True, exist_ok=True)
                resources.callback(os.close, journal.lock(folder / JOURNAL, noun, trust))
                self.records = _read(folder / JOURNAL, noun)
                self._journal = resources.enter_context(contextlib.closing(journal.Journal(folder / JOURNAL)))
            except OSError as error:
                raise UsageError(f"{folder}: cannot save runs in this folder: {error.strerror}") from None
            with progress.working("waiting for the previous run to stop", at_most_s=DEADLINES.end_s):
                stop_orphans(self._running, DEADLINES.end_s)
            shutil.rmtree(self._running, ignore_errors=True)
            resources.callback(shutil.rmtree, self._running, ignore_errors=True)
            self._record_leftovers()
            self._resources = resources.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._resources:
            self.stop()

    @property
    def running(self) -> list[Request]:
        """The runs in progress."""
        return [started.request for started in self._started]

    def advance(self, wanted: Iterable[Request] = ()) -> Ended | None:
        """Start runs while there is room, until any run ends.  The others go on.  None if there is no run to wait for.

        A request is taken from `wanted` only when it can start, so a generator decides on the latest facts.

        Raises:
            KeyboardInterrupt: A signal came.  All runs have ended, and are recorded.
            HarnessError: The folder cannot be written, or a run that a signal stopped left a fault on the hosts.
        """
        requests = iter(wanted)
        with _signals_noted() as signalled:
            while not signalled:
                if over := next((each for each in self._started if each.process.poll() is not None), None):
                    ended = self._finish(over)
                    if not signalled or _repair_of(ended):
                        return ended
                elif self._has_room() and (request := next(requests, None)):
                    self._start(request)
                elif self._started:
                    time.sleep(POLL_S)
                else:
                    return None
            self.stop()
        raise KeyboardInterrupt

    def run(self, plan: Plan, schedule: Schedule | None = None) -> RunRecord:
        """Execute one run while no other is in progress.  Raises as `advance` and `Ended.result` do."""
        ended = self.advance([Request(plan, schedule)])
        assert ended is not None
        return ended.result()

    def stop(self) -> None:
        """Stop and record the runs in progress.  Raises HarnessError if one leaves a fault, or cannot be recorded."""
        with _signals_noted(ending=True):
            for started in self._started:
                started.process.stop(INTERRUPTED)
            while [started for started in self._started if started.process.poll() is None]:  # each has its deadline
                time.sleep(POLL_S)
            repairs = [_repair_of(self._finish(started)) for started in list(self._started)]
        if any(repairs):
            raise HarnessError("\n".join(filter(None, repairs)))

    def publish(self, name: str, results: object, page: Callable[[], str]) -> None:
        """Replace the results so far: the JSON file of this name, and the page.

        Raises HarnessError if the JSON cannot be written.  A page that fails costs only a warning.
        """
        try:
            content = msgspec.json.format(msgspec.json.encode(results), indent=1) + b"\n"
            files.write_atomically(self.folder / name, content)
        except OSError as error:
            raise self.write_error(error) from None
        with warn_on_error(f"{self.folder}: cannot write the report"):
            files.write_atomically(self.folder / PAGE, page().encode("utf-8", errors="replace"))

    def write_error(self, error: OSError) -> HarnessError:
        """The error to raise when a file in the folder cannot be written."""
        return HarnessError(
            f"{self.folder}: cannot write to this folder: {error.strerror}", remedy="Free up space there."
        )

    def _has_room(self) -> bool:
        """See rule 2.  The runs of one series all have their hosts made here, or none has."""
        if not self._started:
            return True
        return is_local(host_spec(self._started[0].request.plan.hosts)) and self.pool.has_room(len(self._started))

    def _start(self, request: Request) -> None:
        plan = request.plan.replace(name=request.plan.name or system_of(request.plan).profile().name)
        folder, at = self._running / str(next(self._numbers)), time.monotonic()
        display = self._progress if request.shown else Progress(quiet=True)
        try:
            folder.mkdir(parents=True)
            if request.schedule is not None:
                file = folder / "schedule.json"
                file.write_text(request.schedule.to_json(), encoding="utf-8")
                plan = with_schedule(plan, str(file))
            deadlines = DEADLINES._replace(length_s=_length_s(plan))
            process = RunProcess(
                plan, folder, self.folder / RUNS, deadlines, display=display, refuse_logs=request.refuse_logs
            )
        except OSError as error:
            raise self.write_error(error) from None
        self._started.append(_Started(request, process, folder, at))
        self.pool.started()

    def _finish(self, started: _Started) -> Ended:
        """Record a run whose process has exited."""
        self._started.remove(started)
        request, outcome = started.request, _outcome_of(started.process)
        shutil.rmtree(started.folder, ignore_errors=True)
        self.pool.finished(isinstance(outcome, RunRecord) and outcome.starved)
        if isinstance(outcome, RunRecord):
            schedule = "" if request.schedule is None else request.schedule.to_json()
            outcome = replace(outcome, schedule=schedule, program=program_of(request.plan))
            self._record(outcome)
        return Ended(request, time.monotonic() - started.at, outcome)

    def _record(self, record: RunRecord) -> None:
        try:
            self._journal.append(record)
        except OSError as error:
            raise self.write_error(error) from None
        self.records.append(record)

    def _record_leftovers(self) -> None:
        """Judge and record the runs that a killed parent left out of the journal (rule 5)."""
        recorded = {record.run for record in self.records}
        for path in sorted(self.folder.glob(f"{RUNS}/*/*")):
            run, folder = str(path.relative_to(self.folder)), RunFolder(path, self.folder / RUNS)
            if run in recorded or path.is_symlink() or path.parent.is_symlink() or not re.match(RUN_PATH, run):
                continue
            with contextlib.suppress(HistoryError, InvalidValue):  # it ended before its history began
                verdict = recheck(path) if folder.verdict.exists() else write_verdict(folder, Progress(quiet=True))
                incomplete = any(reason.code in _INCOMPLETE for reason in verdict.inconclusive)
                self._record(replace(RunRecord.of(run, verdict), interrupted=incomplete))


@contextlib.contextmanager
def resumable(
    folder: RunFolder, command: str, noun: str, progress: Progress, trust: Trust, jobs: int | None
) -> Iterator[Series]:
    """The series of a command that has `--resume`.  If anything ends the block early, it logs how to continue."""
    with Series(folder.path, noun, progress, trust, jobs) as series:
        progress.announce(f"saving this {noun} in {folder.path}")
        try:
            with folder.in_progress(has_verdict=False):
                yield series
        except BaseException:  # Ctrl-C, too: whatever ends the series, its runs so far can be resumed
            progress.announce(f"to continue, run: onethrone {command} --resume {shlex.quote(str(folder.path))}")
            raise


def with_schedule(plan: Plan, file: str) -> Plan:
    """The plan that runs all faults of this schedule file."""
    return plan.replace(nemesis=replace(plan.nemesis, schedule=file, faults=()))


def program_of(plan: Plan) -> str:
    """The value of `RunRecord.program` for a run of this plan."""
    # One table for both, so that the hash is the same as in the records of earlier releases.
    thresholds = msgspec.structs.asdict(plan.deadlines) | msgspec.structs.asdict(plan.limits)
    tested = (plan.system, plan.system_settings, plan.hosts.systems, plan.ensemble, thresholds)
    custom = () if plan.workload.is_default else (plan.workload.client,)
    fast = (plan.time.speedup,) if plan.time.speedup > 1 else ()
    return hashlib.sha256(msgspec.json.encode(tested + custom + fast)).hexdigest()[:16]


def _length_s(plan: Plan) -> float:
    """The length of the plan's schedule, with the longest wait that the plan itself asks for."""
    schedule, _ = load_schedule(plan)
    length_s = time_limit_s(plan, system_of(plan)) if schedule is None else schedule.expected_s
    return length_s + (plan.nemesis.settle_s or 0.0) + plan.deadlines.convergence_s


@contextlib.contextmanager
def _signals_noted(*, ending: bool = False) -> Iterator[list[int]]:
    """The terminating signals that arrive during the block, which they do not interrupt."""
    signalled: list[int] = []

    def on_signal(number: int, _: FrameType | None) -> None:
        if signalled or ending:
            os.write(2, b"onethrone: already shutting down; please wait\n")
        signalled.append(number)

    with signals.handled(signals.TERMINATING, on_signal):
        yield signalled


def _outcome_of(process: RunProcess) -> RunRecord | BaseException:
    """The record of a run whose process has exited, or the error for which it has none."""
    late = "" if process.why == INTERRUPTED else process.why
    try:
        record = process.result()
    except (UsageError, HarnessError, KeyboardInterrupt) as error:
        return HarnessError(f"the run did not finish: {late}") if late else error
    return replace(record, failure=late, remedy="", interrupted=False) if late else record


def _repair_of(ended: Ended) -> str:
    return ended.outcome.repair if isinstance(ended.outcome, RunRecord) else ""


def _with_current_schedule(record: RunRecord) -> RunRecord:
    """A search finds the runs of a schedule by its text, so a text of release 0.5 has to be written again."""
    with contextlib.suppress(schedules.ScheduleError, _old_files.BothNames):
        if record.schedule and _old_files.upgrade(schedules.decode(record.schedule, JOURNAL), "schedule"):
            return replace(record, schedule=schedules.parse(record.schedule).to_json())
    return record


def _read(file: Path, noun: str) -> list[RunRecord]:
    """Raises OSError, and UsageError if the journal is damaged."""
    try:
        lines = (_old_files.upgrade_saved(line, JOURNAL) for line in journal.lines(file))
        return [_with_current_schedule(msgspec.json.decode(line, type=RunRecord)) for line in lines]
    except JSON_ERRORS as error:
        raise UsageError(f"{file}: the file is corrupt, so start a new {noun}: {describe_json_error(error)}") from None
