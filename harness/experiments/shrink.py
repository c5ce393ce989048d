"""Shrinking on hosts: the smallest schedule that still breaks a promise, for systems that the simulator does not have.

The search is the simulator's (`harness.shrink.search`), but it tries each case in real runs. A run takes minutes, and
does not fail every time. So:

1.  A case fails if `failures` of `tries` runs break the promise. An unknown verdict is not a failure.
2.  The schedule is first run again, up to the violation. Then come the suspects (`harness.experiments.suspects`).
3.  The search makes a quick pass, in which each case has no idle time and no second try, and then a thorough one.
    Faults are removed or simplified. Times are not shortened one by one, which would take hundreds of runs.
4.  Of several broken promises, the search aims at the worst one that breaks again. If its smallest case keeps more
    than half of the faults, and a case with at most half broke a lesser promise, that case is the result.
5.  The runs are a `Series`. A search that resumes in the same folder repeats none, except one that was interrupted.
6.  With a lease, a case must show the same code of violation, and faults are only removed. Every bug of a candidate
    ends in an overlap, so a fault of another kind may well show another bug: refusals find one, and silence the next.
    The suspects come first, since such bugs show nearly every time, and the whole schedule takes many leases.

    schedule.json   plan.toml    the smallest case: `onethrone run --schedule FOLDER` runs it again
    search.json                  the result so far (`harness.results.shrink_file`)
    tried.jsonl     runs/        the series (`harness.series.runner`)
    test/                        the smallest case as a pytest file (`harness.experiments.pytest_file`)
    failing                      a link to a failing run of the smallest case
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.checker.history import HistoryError
from onethrone.checker.plural import join_with_and, plural
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.progress import Progress, working
from onethrone.harness.experiments import pytest_file
from onethrone.harness.experiments.suspects import Suspects, condensed
from onethrone.harness.plan.file import save
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.report.next_steps import story_of
from onethrone.harness.results import shrink_file
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.shrink_file import ShrunkOnHosts
from onethrone.harness.runs.run_schedule import over_limits
from onethrone.harness.series.record import RunRecord
from onethrone.harness.series.runner import JOURNAL, Series, program_of, with_schedule
from onethrone.harness.shrink import passes
from onethrone.harness.shrink.run import NotReproduced
from onethrone.harness.shrink.search import BudgetSpent, Case, Search, size
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.systems import registry
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse

PLAN, SCHEDULE, FAILING = "plan.toml", "schedule.json", "failing"
CONFIRMATIONS = 3
"""Number of runs that the smallest case gets in the end, to show how reliably it fails."""


class Effort(NamedTuple):
    """How hard to try."""

    tries: int = 2
    failures: int = 1
    """A case fails if this many of its `tries` do."""
    budget_s: float = 600.0
    runs_max: int = 2000
    """No run starts after this many seconds, or this many runs."""


class HostSearch:
    """One search on the plan's hosts, with the runs of earlier ones in the same folder."""

    def __init__(
        self,
        plan: Plan,
        schedule: Schedule,
        promises: Sequence[str],
        suspects: Suspects,
        series: Series,
        effort: Effort,
        log: Callable[[str], None],
    ) -> None:
        """See `shrink_on_hosts`.  Raises UsageError for a folder that holds something else."""
        self._lease = system_of(plan).profile().lease if registry.is_lease(plan.system) else None
        schedule = schedule.for_lease(self._lease.duration_s) if self._lease else schedule
        self._plan, self._original, self._promises, self._folder = plan, schedule, promises, series.folder
        self._effort, self._log, self._started = effort, log, time.monotonic()
        self._codes = suspects.codes if self._lease else frozenset()
        cut = [] if suspects.before is None else [self._reduced(suspects.before)]
        self._reruns = [*cut, schedule]
        self._guesses = [self._reduced(guess) for guess in suspects.guesses]
        self._series, self._program = series, program_of(plan)
        self._runs_max = len(self._runs) + effort.runs_max
        if any(record.program not in ("", self._program) for record in series.records):
            raise UsageError(
                "its runs tested another system, or other settings",
                where=str(series.folder),
                remedy="Choose another folder.",
            )

    def run(self) -> None:
        """Search until nothing smaller fails, or nothing fails at all.  Raises BudgetSpent and HarnessError."""
        worst, quick, thorough = self._promises[0], self._effort.failures, self._effort.tries
        if not self._lease:
            self._fails(self._reruns[0], worst, quick)
        for guess in self._guesses:
            if self._fails(guess, worst, quick):
                break
        for rerun in self._reruns:
            if not self._smallest(worst):
                self._fails(rerun, worst, thorough)
        promise = next((promise for promise in self._promises if self._smallest(promise)), "")
        if not promise:
            return
        self._shrink(promise, lambda schedule: self._fails(condensed(schedule, self._lease), promise, quick))
        self._shrink(promise, lambda schedule: self._fails(schedule, promise, thorough))
        reported, smallest = self._best()
        while smallest and len(self._results(smallest, reported)) < CONFIRMATIONS:
            self._run(smallest, reported)

    def _shrink(self, promise: str, fails: Callable[[Schedule], bool]) -> None:
        smallest = self._smallest(promise)
        assert smallest is not None
        # Hosts have no seeds, so 0 stands for a failure.
        search = Search(_case(smallest), lambda case: (0,) * fails(case.schedule), servers_min=smallest.servers)
        search.run(passes.removal_only() if self._lease else passes.choose(slow=True))
        if not search.complete:
            raise BudgetSpent

    def _reduced(self, ids: Collection[str]) -> Schedule:
        return condensed(self._original.only(fault for fault in self._original.faults if fault.id in ids), self._lease)

    # ---- runs --------------------------------------------------------------------------------------------------------

    def _fails(self, schedule: Schedule, promise: str, tries: int) -> bool:
        """Run a schedule until that is decided, unless earlier runs have decided it."""
        if over_limits(self._plan, schedule):
            return False  # a simpler fault may hit more servers
        if self._lease and not schedule.faults:  # few bugs need no fault, and each try takes leases
            schedule, tries = condensed(schedule, self._lease), self._effort.failures
        while (missing := self._effort.failures - sum(results := self._results(schedule, promise))) > 0:
            if len(results) + missing > tries:
                return False
            self._run(schedule, promise)
        return True

    @property
    def _runs(self) -> list[RunRecord]:
        """The runs that count: those whose schedule is known, and that ran to their end."""
        return [run for run in self._series.records if run.program and not (run.interrupted or run.repair)]

    def _failing(self, promise: str) -> list[RunRecord]:
        return [run for run in self._runs if promise in broken_alike(run, self._codes)]

    def _results(self, schedule: Schedule, promise: str) -> list[bool]:
        """For each run of the schedule, whether it broke the promise."""
        text = schedule.to_json()
        return [promise in broken_alike(run, self._codes) for run in self._runs if run.schedule == text]

    def _run(self, schedule: Schedule, promise: str) -> None:
        left_s = self._started + self._effort.budget_s - time.monotonic()
        if left_s < 0 or len(self._runs) >= self._runs_max:
            raise BudgetSpent
        label = f"run {len(self._runs) + 1}, {plural(len(schedule.faults), 'fault')}"
        with working(label, at_most_s=left_s + schedule.expected_s):  # the last run may begin just in time
            record = self._series.run(self._plan, schedule)
        self.save()
        broken = broken_alike(record, self._codes)
        messages = {"broken": f"{promise} is broken", "held": f"{promise} holds", "unknown": "unknown"}
        if promise not in broken:
            messages["broken"] = f"{promise} is broken, but in another way"
        others = join_with_and([name for name in broken if name != promise])
        self._log(f"{label}: {messages[record.outcome(promise)]}" + (f"; it broke {others}" if others else ""))

    # ---- the result --------------------------------------------------------------------------------------------------

    def _smallest(self, promise: str) -> Schedule | None:
        """The smallest schedule that has broken the promise often enough, of those that stem from the original."""
        failures = Counter(run.schedule for run in self._failing(promise))
        failing = [_parsed(text, self._folder) for text, count in failures.items() if count >= self._effort.failures]
        related = [schedule for schedule in failing if schedule.seed == self._original.seed]
        return min(related, key=lambda schedule: size(_case(schedule)), default=None)

    def _best(self) -> tuple[str, Schedule | None]:
        """The promise and the case to report: see rule 4."""
        cases = [(promise, case) for promise in self._promises if (case := self._smallest(promise))]
        halved = [(promise, case) for promise, case in cases if 2 * len(case.faults) <= len(self._original.faults)]
        return next(iter(halved or cases), (self._promises[0], None))

    def save(self, *, whole: bool = False, interrupted: bool = False) -> ShrunkOnHosts:
        """Save the smallest case so far, and the result.  Raises OSError."""
        promise, smallest = self._best()
        failing = damage = ""
        if smallest is not None:
            text = smallest.to_json()
            record = next(run for run in self._failing(promise) if run.schedule == text)
            failing, damage = record.run, record.damage
            files.write_atomically(self._folder / SCHEDULE, text.encode())
            save(with_schedule(self._plan, SCHEDULE), self._folder / PLAN)
            (self._folder / FAILING).unlink(missing_ok=True)
            (self._folder / FAILING).symlink_to(failing)
        case = smallest or self._original
        distinct = {rerun.to_json(): rerun for rerun in self._reruns}.values()
        reruns = [broke for rerun in distinct for broke in self._results(rerun, promise)]
        of_case = self._results(case, promise)
        result = ShrunkOnHosts(
            promise=promise,
            system=self._plan.system,
            servers=case.servers,
            faults=len(case.faults),
            faults_before=len(self._original.faults),
            kinds=[fault.kind for fault in case.faults],
            failing=failing,
            reruns=len(reruns),
            reproduced=sum(reruns),
            case_runs=len(of_case),
            case_failures=sum(of_case),
            runs=len(self._runs),
            took_s=round(time.monotonic() - self._started, 1),
            whole=whole,
            interrupted=interrupted,
            damage=damage,
        )
        shrink_file.save(result, self._folder)
        return result

    def write_test(self, result: ShrunkOnHosts) -> None:
        """Write the smallest case as a test.  Raises OSError."""
        _, smallest = self._best()
        assert smallest is not None
        story = ""
        with contextlib.suppress(HistoryError):
            story = story_of(self._folder / FAILING, result.promise)
        pytest_file.write(self._plan, smallest, result, story, self._folder)


def shrink_on_hosts(
    plan: Plan,
    schedule: Schedule,
    promises: Sequence[str],
    suspects: Suspects,
    out: Path,
    effort: Effort,
    progress: Progress,
    trust: Trust = NO_TRUST,
) -> ShrunkOnHosts:
    """Find the smallest schedule that breaks a promise on the plan's hosts, and save it in `out` with all runs.

    Args:
        promises: Those that the schedule broke, worst first.
        suspects: For the first of them.

    Raises:
        NotReproduced: No run broke any of the promises.
        KeyboardInterrupt: It came before one did.  A later one only ends the search, which keeps its best case.
        UsageError: The folder holds something else, or the plan cannot run.
        HarnessError: A fault could not be undone.
    """
    if not _is_for_search(out):
        raise UsageError(f"{out}: it is not empty", remedy="Choose another folder.")
    with Series(out, "search", progress, trust) as series:
        search = HostSearch(plan, schedule, promises, suspects, series, effort, progress.log)
        try:
            search.save()
            search.run()
            result = search.save(whole=True)
        except BudgetSpent:
            result = search.save()
        except KeyboardInterrupt:
            result = search.save(interrupted=True)
            if not result.failing:
                raise
            progress.log("interrupted: the smallest case so far is saved")
    if not result.failing:
        often = "again" if effort.failures == 1 else f"{effort.failures} times"
        raise NotReproduced(
            f"{plural(len(schedule.faults), 'fault')} did not break {promises[0]} {often} in "
            f"{plural(result.runs, 'run')}",
            remedy="To continue, give the same --out with more --tries, more --runs or a larger --budget.",
        )
    with warn_on_error(f"{out}: the test cannot be written"):
        search.write_test(result)
    return result


def broken_alike(record: RunRecord, codes: Collection[str]) -> tuple[str, ...]:
    """The promises that a run broke.  One that has some of these codes counts only if it broke with one of them."""
    if not record.codes:  # an earlier version recorded only the promises that count
        return record.broken
    constrained = set(map(catalog.promise_of, codes))
    alike = {catalog.promise_of(code) for code in record.codes if code in codes}
    return tuple(promise for promise in record.broken if promise in alike or promise not in constrained)


def _is_for_search(folder: Path) -> bool:
    """Whether the folder is a search's, or new.  Other series have a journal, too."""
    if not folder.is_dir():
        return not folder.exists()
    return (folder / shrink_file.FILE).exists() or {path.name for path in folder.iterdir()} <= {JOURNAL}


def _case(schedule: Schedule) -> Case:
    return Case(schedule, (0,), SimulationParameters())


def _parsed(text: str, folder: Path) -> Schedule:
    try:
        return parse(text)
    except ScheduleError as error:
        raise UsageError(f"{folder / JOURNAL}: it is damaged, so choose another folder: {error}") from None
