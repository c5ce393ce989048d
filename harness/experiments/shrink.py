"""Shrinking on hosts: the smallest schedule that still breaks a promise, for systems that the simulator does not have.

The search is the simulator's (`harness.shrink.search`), but each trial is a real run. That takes minutes, and does not
fail every time. So:

1.  A case fails if `failures` of `tries` runs break the promise. An unknown verdict is not a failure.
2.  Faults are removed or simplified. Times are not shortened one by one, which would take hundreds of runs.
3.  Each trial is saved in `tried.jsonl` at once. A search that resumes in the same folder repeats none.

    schedule.json   plan.toml    the smallest case: `onethrone run --schedule FOLDER` runs it again
    tried.jsonl     runs/        the trials
    failing                      a link to a failing run of the smallest case
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.plural import plural
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.common import files
from onethrone.harness.common.progress import Progress
from onethrone.harness.experiments.bisect.bisection import Outcome, outcome_of
from onethrone.harness.plan.file import save
from onethrone.harness.plan.schema import Plan
from onethrone.harness.runs.run import execute
from onethrone.harness.runs.run_schedule import over_limits
from onethrone.harness.shrink import passes
from onethrone.harness.shrink.run import NotReproduced
from onethrone.harness.shrink.search import BudgetSpent, Case, Search, Seeds
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.nemesis.schedule import Schedule

PLAN, SCHEDULE, TRYING = "plan.toml", "schedule.json", "trying.json"
TRIED, RUNS, FAILING = "tried.jsonl", "runs", "failing"


class Trial(msgspec.Struct, frozen=True):
    """One run of the search."""

    schedule: str
    promise: str
    outcome: Outcome
    run: str
    """Its folder, in the search's."""
    program: str = ""
    """A digest of what was tested; "" in a file of an earlier version."""


class ShrunkOnHosts(msgspec.Struct, frozen=True):
    """The result of the search."""

    folder: Path
    promise: str
    system: str
    faults: int
    faults_before: int
    runs: int
    """Number of trials, including those of earlier searches in the same folder."""
    took_s: float
    whole: bool
    """The search finished: neither the budget nor an interruption ended it."""
    interrupted: bool


class HostTrials:
    """The predicate: runs a case on the plan's hosts, unless that was done before."""

    def __init__(
        self,
        plan: Plan,
        promise: str,
        folder: Path,
        *,
        tries: int,
        failures: int,
        budget_s: float,
        runs_max: int,
        log: Callable[[str], None],
    ) -> None:
        """Raises UsageError for a folder that holds something else."""
        self._plan, self._promise, self._folder, self._log = plan, promise, folder, log
        self._tries, self._failures, self._deadline = tries, failures, time.monotonic() + budget_s
        self.trials = _load(folder)
        self._trials_max = len(self.trials) + runs_max
        self._program = _program(plan)
        if any(trial.program not in ("", self._program) for trial in self.trials):
            raise UsageError(
                "its runs tested another system, or other settings", where=str(folder), remedy="Choose another folder."
            )
        try:
            folder.mkdir(parents=True, exist_ok=True)
            (folder / TRIED).touch()  # marks the folder as a search's, even if the first run is interrupted
        except OSError as error:
            raise UsageError(f"{folder}: no run can be saved there: {error.strerror}") from None

    def __call__(self, case: Case) -> Seeds:
        """See `harness.shrink.search.Fails`.  Hosts have no seeds, so 0 stands for a failure."""
        if over_limits(self._plan, case.schedule):
            return ()  # a simpler fault may hit more servers
        schedule = case.schedule.to_json()
        results = [trial for trial in self.trials if (trial.schedule, trial.promise) == (schedule, self._promise)]
        while (missing := self._failures - sum(trial.outcome == "broken" for trial in results)) > 0:
            if len(results) + missing > self._tries:
                return ()
            results.append(self._run(case.schedule))
        failing = next(trial for trial in results if trial.outcome == "broken")
        self._save(case.schedule, failing)
        return (0,)

    def _run(self, schedule: Schedule) -> Trial:
        if time.monotonic() > self._deadline or len(self.trials) >= self._trials_max:
            raise BudgetSpent
        trying = self._folder / TRYING
        files.write_atomically(trying, schedule.to_json().encode())
        plan = _with_schedule(self._plan, str(trying.resolve()))
        outcome = execute(plan, self._folder / RUNS, Progress(quiet=True))
        if outcome.repair:
            raise HarnessError(outcome.repair)
        if outcome.interrupted:
            raise KeyboardInterrupt(outcome.failure)
        trial = Trial(
            schedule.to_json(),
            self._promise,
            outcome_of(outcome.verdict, self._promise),
            str(outcome.folder.path.relative_to(self._folder)),
            self._program,
        )
        self.trials.append(trial)
        files.write_atomically(
            self._folder / TRIED, b"".join(msgspec.json.encode(trial) + b"\n" for trial in self.trials)
        )
        messages = {"broken": f"{self._promise} is broken", "held": f"{self._promise} holds", "unknown": "unknown"}
        self._log(f"run {len(self.trials)}, {plural(len(schedule.faults), 'fault')}: {messages[trial.outcome]}")
        return trial

    def _save(self, schedule: Schedule, failing: Trial) -> None:
        """Save the smallest case so far."""
        files.write_atomically(self._folder / SCHEDULE, schedule.to_json().encode())
        save(_with_schedule(self._plan, SCHEDULE), self._folder / PLAN)
        link = self._folder / FAILING
        link.unlink(missing_ok=True)
        link.symlink_to(failing.run)


def shrink_on_hosts(
    plan: Plan,
    schedule: Schedule,
    promise: str,
    out: Path,
    *,
    tries: int,
    failures: int,
    budget_s: float,
    runs_max: int,
    log: Callable[[str], None],
) -> ShrunkOnHosts:
    """The smallest schedule that breaks the promise on the plan's hosts, saved in `out` with all runs.

    Interrupted (KeyboardInterrupt), it keeps the best so far.  Raises UsageError, NotReproduced and HarnessError.
    """
    started = time.monotonic()
    fails = HostTrials(
        plan, promise, out, tries=tries, failures=failures, budget_s=budget_s, runs_max=runs_max, log=log
    )
    case = Case(schedule, (0,), SimulationParameters())
    try:
        reproduced = bool(fails(case))
    except BudgetSpent:
        reproduced = False
    finally:
        (out / TRYING).unlink(missing_ok=True)
    if not reproduced:
        faults, runs = plural(len(schedule.faults), "fault"), plural(len(fails.trials), "run")
        often = "again" if failures == 1 else f"{failures} times"
        raise NotReproduced(
            f"{faults} did not break {promise} {often} in {runs}",
            remedy="To continue, give the same --out with more --tries, more --runs or a larger --budget.",
        )
    search = Search(case, fails, servers_min=schedule.servers)
    try:
        search.run(passes.choose(slow=True))
    except KeyboardInterrupt:
        log("interrupted: the smallest case so far is saved")
        search.interrupted = True
    (out / TRYING).unlink(missing_ok=True)
    return ShrunkOnHosts(
        folder=out,
        promise=promise,
        system=plan.system,
        faults=len(search.best.faults),
        faults_before=len(schedule.faults),
        runs=len(fails.trials),
        took_s=round(time.monotonic() - started, 1),
        whole=search.complete,
        interrupted=search.interrupted,
    )


def _program(plan: Plan) -> str:
    tested = (plan.system, plan.system_settings, plan.hosts.systems, plan.ensemble, plan.bounds)
    return hashlib.sha256(msgspec.json.encode(tested)).hexdigest()[:16]


def _with_schedule(plan: Plan, schedule: str) -> Plan:
    return plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, schedule=schedule, kinds=()))


def _load(folder: Path) -> list[Trial]:
    file = folder / TRIED
    if not file.exists():
        if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise UsageError(f"{folder}: it is not empty", remedy="Choose another folder.")
        return []
    try:
        return [msgspec.json.decode(line, type=Trial) for line in files.read(file).splitlines()]
    except (OSError, *JSON_ERRORS) as error:
        raise UsageError(f"{file}: it is damaged, so choose another folder: {error}") from None
