"""One run on hosts in a child process: both the parent's side and the child's.

    process = RunProcess(plan, folder, results, deadlines)
    while process.poll() is None:
        ...                                   # poll other runs, too
    record = process.result()

The two talk through files in `folder`, which no other run may use at the same time:

    plan.toml     what to run
    run.path      the run's folder, from the moment that it exists until the child exits
    out           how the run ended (`Ending`)
    log           all that the child prints, unless it shares the parent's standard error

The child loads the plan as `onethrone run --plan` does, and exits with the same codes.  So a custom promise or workload
needs a name that another process can import (`harness.plan.custom`).
"""

from __future__ import annotations

import contextlib
import json
import os
import pickle
import signal
import traceback
from pathlib import Path

import msgspec
from msgspec.structs import replace

from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.common import exit_codes, files
from onethrone.harness.common.embedding import notify
from onethrone.harness.common.progress import Progress
from onethrone.harness.common.standstill import RunningClock
from onethrone.harness.plan import trust
from onethrone.harness.plan.schema import Plan
from onethrone.harness.series.child import ChildProcess, exit_reason, json_output
from onethrone.harness.series.deadlines import PhaseTimer, RunDeadlines
from onethrone.harness.series.record import RunRecord

PLAN, RUN_PATH, OUT = "plan.toml", "run.path", "out"


class _Request(msgspec.Struct):
    """What the child needs beside its plan: see `RunProcess`."""

    refuse_logs: bool
    report: bool = True
    ends_at_standstill: bool = False
    has_log: bool = True
    quiet: bool = False
    clock_start: float | None = None
    verbose: bool = False


class Ending(msgspec.Struct, omit_defaults=True):
    """What the child saves.  `error` is that of any command with `--json`."""

    record: RunRecord | None = None
    error: str = ""
    system_failed: bool = False
    """The error is the system's own: it did not start."""
    stood_still_s: float = 0.0
    """For how long the child was stopped, or its machine suspended."""
    raised: bytes = b""
    """If there is no record: the exception that ended the run, pickled."""


def ending_of(folder: Path) -> Ending:
    """How the run of this folder ended; all fields are empty if it could not say."""
    return msgspec.convert(json_output(folder, OUT), Ending)


class RunProcess(ChildProcess):
    """A child that executes one run.  Its deadline follows the phases in the run's history."""

    def __init__(
        self,
        plan: Plan,
        folder: Path,
        results: Path,
        deadlines: RunDeadlines,
        *,
        display: Progress | None = None,
        refuse_logs: bool = True,
        report: bool = True,
        ends_at_standstill: bool = False,
    ) -> None:
        """Start the run.  Raises OSError.

        Args:
            results: The folder that holds all runs.
            display: The child shares our standard error, and shows its progress as this display would.  With None,
                everything goes to `log`.
            refuse_logs: See `harness.runs.run.execute`.
            report: Likewise.
            ends_at_standstill: Interrupt a run that stood still.  It could wait for its lost hosts for minutes.
        """
        self._folder = folder = folder.absolute()
        (folder / RUN_PATH).unlink(missing_ok=True)
        if plan.hosts.ssh_config:  # in the file, a relative path would start from `folder`
            plan = plan.replace(hosts=replace(plan.hosts, ssh_config=os.path.abspath(plan.hosts.ssh_config)))
        trust.write(folder / PLAN, plan.to_toml())
        request = _Request(refuse_logs, report, ends_at_standstill)
        if display is not None:
            request = replace(
                request, has_log=False, quiet=display.quiet, clock_start=display.clock_start, verbose=display.verbose
            )
        argv = ["run", str(folder), str(results.absolute()), msgspec.json.encode(request).decode()]
        super().__init__(argv, folder, deadlines.end_s, shares_stderr=not request.has_log)
        self._timer = PhaseTimer(plan, deadlines, self.allow)
        self._history: Path | None = None

    def poll(self) -> int | None:
        if self._history is None:
            with contextlib.suppress(OSError):
                self._history = Path(os.fsdecode((self._folder / RUN_PATH).read_bytes()), "history.jsonl")
        if self._history is not None:
            self._timer.read(self._history)
        code = super().poll()
        if code is not None:
            with contextlib.suppress(OSError):
                (self._folder / RUN_PATH).unlink()
        return code

    def result(self) -> RunRecord:
        """The record of the run, for whose end this waits.

        Raises:
            Exception: Whatever `harness.runs.run.execute` raised in the child, KeyboardInterrupt included.
            HarnessError: The child died before it could report.
        """
        code = self.wait()
        ending = ending_of(self._folder)
        if ending.record is not None:
            return ending.record
        if ending.raised:
            raise _unpickled(ending.raised)
        raise HarnessError(f"the run did not finish: {exit_reason(code, self._folder)}")


def main(folder: Path, results: Path, request_json: str) -> int:
    """The child: execute the run, and save how it ended.  Returns the exit code."""
    request = msgspec.json.decode(request_json, type=_Request)
    clock = RunningClock()

    def on_standstill() -> None:
        if request.ends_at_standstill:
            os.kill(os.getpid(), signal.SIGTERM)

    try:
        with clock.watching(on_standstill):
            code, ending = _execute(folder, results, request)
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - the parent raises it
        code = exit_codes.WRONG_INPUT if isinstance(error, UsageError) else exit_codes.HARNESS_FAILED
        ending = _raised(error)
    ending.stood_still_s = clock.stood_still_s
    try:
        files.write_atomically(folder / OUT, json.dumps(msgspec.to_builtins(ending)).encode())
    except OSError as error:
        notify(f"{folder}: cannot write to this folder: {error.strerror}")
        code = exit_codes.HARNESS_FAILED
    if request.has_log:
        for problem in filter(None, [ending.error, ending.record.repair if ending.record else ""]):
            notify(problem)
    return code


def _execute(folder: Path, results: Path, request: _Request) -> tuple[int, Ending]:
    from onethrone.harness.runs import options, run  # the parent needs neither

    progress = Progress(quiet=request.quiet, clock_start=request.clock_start)
    progress.verbose = request.verbose
    with contextlib.ExitStack() as resources, progress.as_current():
        plan, _ = options.plan_of({"plan": folder / PLAN}, resources, default_lab=False)
        outcome = run.execute(
            plan,
            results,
            progress,
            refuse_logs=request.refuse_logs,
            report=request.report,
            on_folder=lambda created: files.write_atomically(folder / RUN_PATH, os.fsencode(created.path)),
        )
    known = outcome.error if isinstance(outcome.error, UsageError | HarnessError) else None
    record = replace(
        RunRecord.of(str(outcome.folder.path.relative_to(results.parent)), outcome.verdict),
        failure=known.problem if known else outcome.failure,
        remedy=known.remedy if known else "",
        interrupted=outcome.interrupted,
        repair=outcome.repair,
    )
    return outcome.exit_code, Ending(record, outcome.failure, _is_systems(outcome.error))


def _is_systems(error: BaseException | None) -> bool:
    from onethrone.harness.runs import run

    return isinstance(error, (run.NoFirstLeader, *run.REFUSALS))


def _raised(error: BaseException) -> Ending:
    """Our own errors and Ctrl-C keep their class and fields.  Any other is a defect, and becomes a HarnessError."""
    if not isinstance(error, UsageError | HarnessError | KeyboardInterrupt):
        if os.environ.get("ONETHRONE_DEBUG"):
            traceback.print_exception(error)
        error = HarnessError(
            f"internal error in Onethrone: {describe_unexpected(error)}",
            remedy="Set ONETHRONE_DEBUG=1 to see the traceback.",
        )
    # A plug-in's subclass may be unknown to the parent.
    kind = next(kind for kind in type(error).__mro__ if kind.__module__.startswith(("onethrone.", "builtins")))
    return Ending(
        error=str(error) or "interrupted",
        system_failed=_is_systems(error),
        raised=pickle.dumps((kind, error.args, vars(error))),
    )


def _unpickled(raised: bytes) -> BaseException:
    """Only for what a child of this very process wrote.  Pickle alone would call constructors with wrong arguments."""
    kind, args, fields = pickle.loads(raised)
    error: BaseException = kind.__new__(kind)
    error.args = args
    vars(error).update(fields)
    return error
