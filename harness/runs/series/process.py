"""Executes one run on hosts in a child process. This module has both the parent's side and the child's.

    process = RunProcess(plan, folder, results, deadlines)
    while process.poll() is None:
        ...                                   # poll other runs, too
    record = process.result()

Parent and child communicate through files in `folder`, which no other run may use at the same time:

    plan.toml     what to run
    run.path      the path of the run's folder. It exists from when that folder is created until the child exits.
    out           how the run ended (`Ending`)
    log           everything that the child prints, unless it shares the parent's standard error

The child loads the plan the same way as `onethrone run --plan`, and uses the same exit codes. A custom guarantee or
workload therefore needs a name that another process can import (see `harness.plan.custom`).
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import pickle
import signal
import traceback
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from onethrone.checker.verdict import Verdict
from onethrone.harness import HarnessError, UsageError, describe_unexpected
from onethrone.harness.plan import trust
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.series.child import ChildProcess, exit_reason, json_output
from onethrone.harness.runs.series.deadlines import PhaseTimer, RunDeadlines
from onethrone.harness.runs.series.record import RunRecord
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.process.embedding import notify
from onethrone.harness.util.process.standstill import RunningClock
from onethrone.harness.util.terminal.progress import Progress

PLAN, RUN_PATH, OUT = "plan.toml", "run.path", "out"


class _Request(msgspec.Struct):
    """The options that the child receives in addition to its plan. See `RunProcess.__init__`."""

    raise_setup_errors: bool
    in_campaign: bool = False
    end_by: float | None = None
    has_log: bool = True
    quiet: bool = False
    clock_start: float | None = None
    verbose: bool = False


class Ending(msgspec.Struct, omit_defaults=True):
    """How a run ended, as saved by the child. `error` matches the key that any command prints with `--json`."""

    record: RunRecord | None = None
    error: str = ""
    system_failed: bool = False
    """Whether the error came from the system under test, which did not start."""
    interrupted: bool = False
    """Whether a signal ended the run."""
    stood_still_s: float = 0.0
    """For how long the child was stopped, or its machine suspended."""
    raised: bytes = b""
    """The pickled exception that ended the run, if there is no record."""


def ending_of(folder: Path) -> Ending:
    """Reads how the run ended from its child's folder. All fields are empty if the child saved nothing."""
    return msgspec.convert(json_output(folder, OUT), Ending)


class RunProcess(ChildProcess):
    """A child process that executes one run, with a deadline for each phase that its history shows."""

    def __init__(
        self,
        plan: Plan,
        folder: Path,
        results: Path,
        deadlines: RunDeadlines,
        *,
        display: Progress | None = None,
        raise_setup_errors: bool = True,
        in_campaign: bool = False,
        end_by: float | None = None,
    ) -> None:
        """Starts the run. Raises OSError.

        Args:
            folder: The folder through which parent and child communicate.
            results: The folder in which the run's own folder is created.
            display: If given, the child shows its progress on our standard error, with this display's settings.
                Otherwise its output goes to the file `log`.
            raise_setup_errors: See `harness.runs.run.execute`.
            in_campaign: The run is a campaign's job. It then saves an outcome (`harness.campaign.jobs.host_run`), which
                also writes its report. And it ends if its process or machine was suspended, because it could otherwise
                wait for minutes for the hosts that it has lost.
            end_by: See `harness.runs.run.execute`.
        """
        self._folder = folder = folder.absolute()
        (folder / RUN_PATH).unlink(missing_ok=True)
        if plan.hosts.ssh_config:  # in the file, a relative path would start from `folder`
            plan = plan.replace(hosts=replace(plan.hosts, ssh_config=os.path.abspath(plan.hosts.ssh_config)))
        trust.write(folder / PLAN, plan.to_toml())
        request = _Request(raise_setup_errors, in_campaign, end_by)
        if display is not None:
            request = replace(
                request, has_log=False, quiet=display.quiet, clock_start=display.clock_start, verbose=display.verbose
            )
        argv = ["run", str(folder), str(results.absolute()), msgspec.json.encode(request).decode()]
        super().__init__(argv, folder, deadlines.end_s, shares_stderr=not request.has_log)
        self._timer = PhaseTimer(plan, deadlines, self.allow)
        self._history: Path | None = None

    @property
    def has_booted(self) -> bool:
        """True if the servers have started and the schedule has begun, as far as `poll` has seen."""
        return self._timer.has_booted

    def poll(self) -> int | None:
        """Updates the deadline from the run's history, then returns the exit code, or None while it runs."""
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
        """Waits for the run to end, and returns its record.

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


def main(
    folder: Path,
    results: Path,
    request_json: str,
    save_outcome: Callable[[Path, int, Verdict | None], None] = lambda *_: None,
) -> int:
    """Executes the run in the child process, saves how it ended in `folder`, and returns the exit code.

    For a campaign's run, `save_outcome` is called last, with the folder, the exit code and the verdict.
    """
    request = msgspec.json.decode(request_json, type=_Request)
    clock, verdict = RunningClock(), None

    def on_standstill() -> None:
        if request.in_campaign:
            os.kill(os.getpid(), signal.SIGTERM)

    try:
        with clock.watching(on_standstill):
            code, ending, verdict = _execute(folder, results, request)
    except KeyboardInterrupt as error:
        code, ending = exit_codes.INTERRUPTED, _raised(error)
    except Exception as error:  # noqa: BLE001 - the parent raises it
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
    if request.in_campaign:
        save_outcome(folder, code, verdict)
    return code


def _execute(folder: Path, results: Path, request: _Request) -> tuple[int, Ending, Verdict]:
    """Loads the plan from `folder` and runs it. Returns the exit code, the `Ending` for the parent, and the verdict."""
    from onethrone.harness.report.next_steps import known_violations
    from onethrone.harness.runs import options, run  # the parent needs neither

    progress = Progress(quiet=request.quiet, clock_start=request.clock_start)
    progress.verbose = request.verbose
    with contextlib.ExitStack() as resources, progress.as_current():
        plan, _ = options.plan_of({"plan": folder / PLAN}, resources, default_lab=False)
        outcome = run.execute(
            plan,
            results,
            progress,
            raise_setup_errors=request.raise_setup_errors,
            report=not request.in_campaign,
            on_folder=lambda created: files.write_atomically(folder / RUN_PATH, os.fsencode(created.path)),
            end_by=request.end_by or math.inf,
        )
    known = outcome.error if isinstance(outcome.error, UsageError | HarnessError) else None
    record = replace(
        RunRecord.of(str(outcome.folder.path.relative_to(results.parent)), outcome.verdict),
        failure=known.problem if known else outcome.failure,
        remedy=known.remedy if known else "",
        interrupted=outcome.interrupted,
        repair=outcome.repair,
        # A campaign asks the advisors itself, when it makes the run's outcome.
        known_bugs={} if request.in_campaign else known_violations(outcome.folder.path, outcome.verdict),
    )
    ending = Ending(record, outcome.failure, _is_startup_failure(outcome.error), outcome.interrupted)
    return outcome.exit_code, ending, outcome.verdict


def _is_startup_failure(error: BaseException | None) -> bool:
    """Returns True if the error means that the system under test did not start or elect a first leader."""
    from onethrone.harness.runs import run
    from onethrone.harness.runs.phases.failed_start import NoFirstLeader

    return isinstance(error, (NoFirstLeader, *run.SETUP_ERRORS))


def _raised(error: BaseException) -> Ending:
    """Returns an `Ending` that carries this exception to the parent.

    Onethrone's own errors and KeyboardInterrupt keep their class and attributes. Any other exception is a bug, and
    becomes a HarnessError.
    """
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
        system_failed=_is_startup_failure(error),
        interrupted=isinstance(error, KeyboardInterrupt),
        raised=pickle.dumps((kind, error.args, vars(error))),
    )


def _unpickled(raised: bytes) -> BaseException:
    """Rebuilds the exception that `_raised` pickled. Use it only on data from this process's own child.

    It bypasses the constructor, which plain unpickling would call with the wrong arguments.
    """
    kind, args, fields = pickle.loads(raised)
    error: BaseException = kind.__new__(kind)
    error.args = args
    vars(error).update(fields)
    return error
