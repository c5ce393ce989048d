"""Searches for one bug with the commands that a user would type.

The rules:

1.  A *find* is a failed run with the bug's symptom.  An inconclusive run is none.  Neither is a run with shortened
    timeouts whose violation is unconfirmed: the campaign repeats it with normal timeouts, and that may be a find.
    A planted bug that logs when it is triggered must have logged that.
2.  A campaign is interrupted at its first find, or if it overruns its length by more than `--for` allows.
    It then checks the runs that it had to stop, and those may be finds too.
3.  The control repeats the find's plan and schedule without the bug.  For a planted bug, it passes if it is no find,
    and not unknown.  Only an unknown control gets another try.
4.  For a real bug, the control runs on the fixed release, which may have other bugs.  So it fails only if it has the
    same symptom: one of the find's types of violation.  That may depend on timing, so it runs `REAL_CONTROLS` times.
    The find counts if no run fails, and one passes.
5.  If the find of a real bug does not count, it may show another bug.  The campaign then goes on with the time that it
    has left, and its next find gets a control, up to `FINDS_MAX` finds.

Example: the third run of a campaign loses a write.  So does the control, and the find is not counted.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Collection, Iterator
from pathlib import Path

from onethrone.harness.results import verdict_file
from onethrone.harness.util.process import exit_codes
from tests.findings.rows import Run
from tests.recall.attempts import CAMPAIGN, FAILED, INCONCLUSIVE, PASSED, Attempt
from tests.recall.bugs import Bug

DEFAULT_RUNS = CONTROL_TRIES = 2
REAL_CONTROLS = 3
FINDS_MAX = 6
RESUME_MIN_S = 60
POLL_S = 1.0
VERDICT_FILE = "results.json"
RUN_S, STOP_S = 1200, 180
"""Maximum number of seconds for a run, and for a command to end after SIGINT."""


class SearchError(Exception):
    """The attempt says nothing about the bug."""


def violations_of(run: Run) -> list[str]:
    """Returns the run's types of violation, each as "guarantee (code)", the earliest first."""
    return list(dict.fromkeys(f"{each.guarantee} ({each.code})" for each in run.verdict.violations))


def control_result(bug: Bug, control: Run, found: Collection[str]) -> str:
    """Returns the result of one run of the control.  `found` are the `violations_of` the find."""
    has_same_symptom = not set(found).isdisjoint(violations_of(control))
    if bug.shows_in(control) and (bug.is_planted or has_same_symptom):
        return FAILED
    return INCONCLUSIVE if control.verdict.valid_in_campaign == "unknown" else PASSED


def checked_runs(folder: Path) -> Iterator[Path]:
    """Yields the folder of each run that has a verdict, at any depth in `folder`."""
    for parent, subfolders, names in os.walk(folder):
        subfolders.sort()
        if VERDICT_FILE in names:
            subfolders.clear()
            yield Path(parent)


class Search:
    """Fills in an attempt, and leaves its runs and logs in `folder`."""

    def __init__(self, bug: Bug, attempt: Attempt, folder: Path, interrupted: threading.Event) -> None:
        self._bug, self._attempt, self._folder, self._interrupted = bug, attempt, folder, interrupted
        self._started = time.monotonic()
        """When the search would have started, had it not stopped for controls."""
        self._seen: set[Path] = set()

    def run(self) -> None:
        try:
            if self._attempt.way == CAMPAIGN:
                self._run_campaign()
            else:
                self._run_defaults()
            if self._attempt.find and self._bug.cure:
                self._run_control()
            if self._attempt.way == CAMPAIGN and self._bug.cure and not self._bug.is_planted:
                self._try_later_finds()
        except SearchError as error:
            self._attempt.error = str(error)

    def note_new_runs(self) -> None:
        """Counts the runs that the campaign has checked since the last call.

        It reads the runs' own verdicts, because the campaign updates summary.json only every few minutes.
        """
        for runs in self._folder.glob(f"{CAMPAIGN}/*/*Z*/runs"):
            for folder in checked_runs(runs):
                if self._attempt.find:
                    return
                if folder not in self._seen and (verdict := verdict_file.read(folder / VERDICT_FILE)):
                    self._seen.add(folder)
                    self._note(Run(folder, verdict))

    def _note(self, run: Run) -> None:
        attempt, verdict = self._attempt, run.verdict
        word = {True: PASSED, False: FAILED, "unknown": INCONCLUSIVE}[verdict.valid_in_campaign]
        attempt.runs[word] = attempt.runs.get(word, 0) + 1
        attempt.took_s = round(time.monotonic() - self._started, 1)
        if self._bug.is_found_in(run):
            attempt.find = str(run.folder.relative_to(self._folder))
            attempt.violations = violations_of(run)

    def _run_campaign(self) -> None:
        attempt = self._attempt
        options = [*self._bug.options, "--for", f"{attempt.budget_s:g}s", "--seed", str(attempt.seed)]
        self._follow_campaign(attempt.budget_s, *options)

    def _try_later_finds(self) -> None:
        """Gives the campaign the rest of its time in one piece, as a user would, and then tries its other failures."""
        attempt, has_resumed = self._attempt, False
        while attempt.find and not attempt.is_found and len(attempt.dismissed) < FINDS_MAX - 1:
            attempt.dismissed.append(f"{', '.join(attempt.violations)}; control: {', '.join(attempt.controls)}")
            attempt.find, attempt.violations, attempt.controls = "", [], []
            self._started = time.monotonic() - attempt.took_s
            if not has_resumed and (left_s := attempt.budget_s - attempt.took_s) >= RESUME_MIN_S:
                has_resumed = True
                self._follow_campaign(left_s, "--resume", "--for", f"{left_s:.0f}s", stops_at_find=False)
            else:
                self.note_new_runs()
            if attempt.find:
                self._run_control()

    def _follow_campaign(self, length_s: float, *options: str, stops_at_find: bool = True) -> None:
        attempt = self._attempt
        jobs = ["--jobs", str(attempt.jobs)] if attempt.jobs else []
        with self._command(CAMPAIGN, "campaign", *options, *jobs) as process:
            for _ in self._polls(process, length_s + max(60, 0.05 * length_s)):
                if stops_at_find:
                    self.note_new_runs()
                    if attempt.find:
                        break
        self.note_new_runs()
        if not attempt.find and (process.returncode not in exit_codes.VERDICTS or not attempt.runs):
            raise self._failure(CAMPAIGN, process)

    def _run_defaults(self) -> None:
        for seed in range(self._attempt.seed, self._attempt.seed + DEFAULT_RUNS):
            options = ["--hosts", self._bug.hosts, *self._bug.options, "--seed", str(seed)]
            self._note(self._run_once(f"seed-{seed}", *options))
            if self._attempt.find:
                break

    def _run_control(self) -> None:
        bug, attempt = self._bug, self._attempt
        options = ["--schedule", str(self._folder / attempt.find), "--set", bug.cure]
        tries = CONTROL_TRIES if bug.is_planted else REAL_CONTROLS
        for number in range(1, tries + 1):
            name = f"control-{len(attempt.dismissed) + 1}.{number}"
            result = control_result(bug, self._run_once(name, *options), attempt.violations)
            attempt.controls.append(result)
            if result == FAILED or (result == PASSED and bug.is_planted):
                break

    def _run_once(self, name: str, *options: str) -> Run:
        with self._command(name, "run", *options) as process:
            for _ in self._polls(process, RUN_S):
                pass
        folder = (self._folder / name / "latest").resolve()
        verdict = verdict_file.read(folder / VERDICT_FILE)
        if verdict is None or process.returncode not in exit_codes.VERDICTS:
            raise self._failure(name, process)
        return Run(folder, verdict)

    @contextlib.contextmanager
    def _command(self, name: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """It has a session of its own, since a second SIGINT, from the terminal, would make it kill its runs."""
        command = [sys.executable, "-m", "onethrone", *arguments, "--results", str(self._folder / name)]
        with (self._folder / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(STOP_S)
            process.kill()
            process.wait()

    def _polls(self, process: subprocess.Popen[bytes], limit_s: float) -> Iterator[None]:
        """Yields now and then, until the process has ended or the time is up."""
        deadline = time.monotonic() + limit_s
        while process.poll() is None and time.monotonic() < deadline:
            if self._interrupted.wait(POLL_S):
                raise SearchError("interrupted")
            yield

    def _failure(self, name: str, process: subprocess.Popen[bytes]) -> SearchError:
        return SearchError(f"no result, and exit code {process.returncode}; see {self._attempt.folder}/{name}.log")
