"""A series: runs on hosts, one after another, in a folder that a later command can resume.

    with Series(folder, "search", progress) as series:
        while schedule := choose(series.records):       # the records of earlier commands are there, too
            series.run(plan, schedule)

    tried.jsonl                  the journal: a `RunRecord` for each run
    runs/<name>/<UTC time>/      each run, as `onethrone run` leaves it
    .running/                    the files of the run in progress (`harness.series.process`)

The rules:

1.  Each run has a child process, with a deadline for each phase.  A run that misses one is recorded as a failure of
    the harness.
2.  Ctrl-C, SIGTERM and SIGHUP stop the run, which heals its hosts and is recorded.  Then the series ends.
3.  So does a run that leaves a fault on the hosts, or whose process dies: the next one could not be trusted.
4.  To resume, open the same folder.  A run whose parent was killed has stopped by itself, but is not in the journal.
    It is judged and recorded then, as interrupted unless its history is complete.
5.  Only one process has a folder open at a time.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Self

import msgspec
from msgspec.structs import replace

from onethrone.checker.history import JSON_ERRORS, HistoryError, describe_json_error
from onethrone.checker.schema import InvalidValue
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.common import files, signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.plan.schema import Plan, system_of, time_limit_s
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import RunFolder
from onethrone.harness.results.verdict_file import recheck
from onethrone.harness.runs.judging import write_verdict
from onethrone.harness.runs.run_schedule import load_schedule
from onethrone.harness.series import journal
from onethrone.harness.series.child import INTERRUPTED, POLL_S, stop_orphans
from onethrone.harness.series.deadlines import RunDeadlines
from onethrone.harness.series.process import RunProcess
from onethrone.harness.series.record import RUN_PATH, RunRecord
from onethrone.nemesis.schedule import Schedule

JOURNAL, RUNS, RUNNING, PAGE = "tried.jsonl", "runs", ".running", "report.html"
DEADLINES = RunDeadlines(length_s=0.0, hosts_s=3600.0, slack_s=1800.0, judge_s=3600.0, end_s=300.0)
"""A last resort, since a run bounds its own waits.  The first run may have to build an image, or a release."""
_INCOMPLETE = ("cut-off", "ended-early")
"""The codes of the reasons which say that a history ends before its schedule."""


class Series:
    """The runs in one folder.  Use it as a context manager, which holds the folder's lock.

    Attributes:
        records: Every run that has a history, in the order in which they were recorded.
    """

    def __init__(self, folder: Path, noun: str, progress: Progress, trust: Trust = NO_TRUST) -> None:
        """Open a folder, new or not.  `noun` names the series in errors.

        Raises:
            UsageError: The folder cannot be written, its journal is damaged, or `journal.lock` refuses it.
            HarnessError: There is no room to record an earlier run.
        """
        self.folder = folder
        self._progress = progress
        self._running = folder.resolve() / RUNNING
        with contextlib.ExitStack() as resources:
            try:
                folder.mkdir(parents=True, exist_ok=True)
                resources.callback(os.close, journal.lock(folder / JOURNAL, noun, trust))
                self.records = _read(folder / JOURNAL, noun)
                self._journal = resources.enter_context(contextlib.closing(journal.Journal(folder / JOURNAL)))
            except OSError as error:
                raise UsageError(f"{folder}: no run can be saved there: {error.strerror}") from None
            with progress.working("waiting for the last run to stop", at_most_s=DEADLINES.end_s):
                stop_orphans(self._running, DEADLINES.end_s)
            self._record_leftovers()
            self._resources = resources.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def run(
        self, plan: Plan, schedule: Schedule | None = None, *, shown: bool = False, refuse_logs: bool = True
    ) -> RunRecord:
        """Execute one run, and add it to `records`.

        Args:
            schedule: The faults, in place of those that the plan names or would draw.
            shown: Show the run's own progress, as `onethrone run` does.
            refuse_logs: See `harness.runs.run.execute`.

        Raises:
            KeyboardInterrupt: The run was interrupted.
            HarnessError: The run left a fault on the hosts, it could not begin, or its process died.
            UsageError: The plan cannot run, or not on these hosts.
        """
        plan = plan.replace(name=plan.name or system_of(plan).profile().name)
        text = "" if schedule is None else schedule.to_json()
        signalled: list[int] = []

        def on_signal(number: int, _: FrameType | None) -> None:
            if signalled:
                os.write(2, b"onethrone: already ending; please wait\n")
            signalled.append(number)

        try:
            with signals.handled(signals.TERMINATING, on_signal):
                process = self._start(plan, text, self._progress if shown else Progress(quiet=True), refuse_logs)
                record = replace(_wait(process, signalled), schedule=text, program=program_of(plan))
                self._record(record)
        finally:
            shutil.rmtree(self._running, ignore_errors=True)
        if record.repair:
            raise HarnessError(record.repair)
        if record.interrupted or signalled:
            raise KeyboardInterrupt
        return record

    def publish(self, name: str, results: object, page: Callable[[], str]) -> None:
        """Replace the results so far: the JSON file of this name, and the page.

        Raises HarnessError if the JSON cannot be written.  A page that fails costs only a warning.
        """
        try:
            content = msgspec.json.format(msgspec.json.encode(results), indent=1) + b"\n"
            files.write_atomically(self.folder / name, content)
        except OSError as error:
            raise self.write_error(error) from None
        with warn_on_error(f"{self.folder}: the report cannot be written"):
            files.write_atomically(self.folder / PAGE, page().encode("utf-8", errors="replace"))

    def write_error(self, error: OSError) -> HarnessError:
        """The error to raise when a file in the folder cannot be written."""
        return HarnessError(f"{self.folder}: cannot be written: {error.strerror}", remedy="Free some space there.")

    def _start(self, plan: Plan, schedule: str, display: Progress, refuse_logs: bool) -> RunProcess:
        try:
            shutil.rmtree(self._running, ignore_errors=True)
            self._running.mkdir()
            if schedule:
                file = self._running / "schedule.json"
                file.write_text(schedule, encoding="utf-8")
                plan = with_schedule(plan, str(file))
            deadlines = DEADLINES._replace(length_s=_length_s(plan))
            return RunProcess(
                plan, self._running, self.folder / RUNS, deadlines, display=display, refuse_logs=refuse_logs
            )
        except OSError as error:
            raise self.write_error(error) from None

    def _record(self, record: RunRecord) -> None:
        try:
            self._journal.append(record)
        except OSError as error:
            raise self.write_error(error) from None
        self.records.append(record)

    def _record_leftovers(self) -> None:
        """See rule 4."""
        recorded = {record.run for record in self.records}
        for path in sorted(self.folder.glob(f"{RUNS}/*/*")):
            run, folder = str(path.relative_to(self.folder)), RunFolder(path, self.folder / RUNS)
            if run in recorded or path.is_symlink() or path.parent.is_symlink() or not re.match(RUN_PATH, run):
                continue
            with contextlib.suppress(HistoryError, InvalidValue):  # it ended before its history began
                verdict = recheck(path) if folder.verdict.exists() else write_verdict(folder, Progress(quiet=True))
                incomplete = any(reason.code in _INCOMPLETE for reason in verdict.unknown)
                self._record(replace(RunRecord.of(run, verdict), interrupted=incomplete))


@contextlib.contextmanager
def resumable(folder: RunFolder, command: str, noun: str, progress: Progress, trust: Trust) -> Iterator[Series]:
    """The series of a command that has `--resume`.  If anything ends the block early, it logs how to continue."""
    with Series(folder.path, noun, progress, trust) as series:
        progress.log(f"this {noun} is saved in {folder.path}")
        try:
            with folder.in_progress(has_verdict=False):
                yield series
        except BaseException:  # Ctrl-C, too: whatever ends the series, its runs so far can be resumed
            progress.log(f"continue with: onethrone {command} --resume {shlex.quote(str(folder.path))}")
            raise


def with_schedule(plan: Plan, file: str) -> Plan:
    """The plan that runs all faults of this schedule file."""
    return plan.replace(nemesis=replace(plan.nemesis, schedule=file, kinds=()))


def program_of(plan: Plan) -> str:
    """The value of `RunRecord.program` for a run of this plan."""
    tested = (plan.system, plan.system_settings, plan.hosts.systems, plan.ensemble, plan.bounds)
    custom = () if plan.workload.is_default else (plan.workload.client,)
    fast = (plan.time.speedup,) if plan.time.speedup > 1 else ()
    return hashlib.sha256(msgspec.json.encode(tested + custom + fast)).hexdigest()[:16]


def _length_s(plan: Plan) -> float:
    """The length of the plan's schedule, with the longest wait that the plan itself asks for."""
    schedule, _ = load_schedule(plan)
    length_s = time_limit_s(plan, system_of(plan)) if schedule is None else schedule.expected_s
    return length_s + (plan.nemesis.settle_s or 0.0) + plan.bounds.convergence_s


def _wait(process: RunProcess, signalled: list[int]) -> RunRecord:
    """Wait until the run has ended, and stop it as soon as `signalled` has a signal.  Raises as `Series.run` does."""
    try:
        while not signalled and process.poll() is None:
            time.sleep(POLL_S)
    finally:  # whatever ends the wait, no run outlives it
        process.stop(INTERRUPTED)
        process.wait()
    late = "" if process.why == INTERRUPTED else process.why
    try:
        record = process.result()
    except (UsageError, HarnessError, KeyboardInterrupt):
        if signalled:
            raise KeyboardInterrupt from None
        if late:
            raise HarnessError(f"the run did not finish: {late}") from None
        raise
    return replace(record, failure=late, remedy="", interrupted=False) if late else record


def _read(file: Path, noun: str) -> list[RunRecord]:
    """Raises OSError, and UsageError if the journal is damaged."""
    try:
        return [msgspec.json.decode(line, type=RunRecord) for line in journal.lines(file)]
    except JSON_ERRORS as error:
        raise UsageError(f"{file}: it is damaged, so start a new {noun}: {describe_json_error(error)}") from None
