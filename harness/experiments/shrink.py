"""Shrinking on hosts: the smallest schedule that still breaks a promise, for systems that the simulator does not have.

The search is the simulator's (`harness.shrink.search`), but it tries each case in real runs. A run takes minutes, and
does not fail every time. So:

1.  A case fails if `failures` of `tries` runs break the promise. An unknown verdict is not a failure. A starved run
    that did not break it is no try at all, and is repeated.
2.  The suspects come first (`harness.experiments.suspects`), and the whole schedule only if none of them fails.
    A case without faults is tried only if the violation came before any fault.
3.  The search aims at the worst promise that breaks again. But it keeps the smallest case of every promise that any
    run broke, and *confirms* each: it runs it `CONFIRMATIONS` times, for a rate. It saves time for that in the end.
4.  The steps that gain most come first, and each ends with confirming. A quick step, with no idle time and no second
    try, removes faults, holds and servers. Then come the same for the other promises, a thorough removal of faults,
    and simpler faults. Times are not shortened one by one, which would take hundreds of runs.
5.  Of two cases with as many faults, the one that fails more often is better, and only then the simpler one.
6.  The worst promise's case is the result, unless it keeps more than half of the faults and a lesser one's does not.
7.  The runs are a `Series`. Spare labs take further tries, and then the next candidates. A search that resumes in the
    same folder repeats no run, except those that were interrupted.
8.  With a lease, a case must show the same code of violation, and faults are only removed. Every bug of a candidate
    ends in an overlap, so a fault of another kind may well show another bug: refusals find one, and silence the next.

    schedule.json   plan.toml   test/   failing    the result's case (`harness.experiments.case_folder`)
    cases/<promise>/                               the same for each other promise
    search.json                                    the result so far (`harness.results.shrink_file`)
    tried.jsonl     runs/                          the series (`harness.series.runner`)
"""

from __future__ import annotations

import math
import re
import shutil
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from onethrone.checker import catalog
from onethrone.checker.plural import join_with_and, plural
from onethrone.harness import UsageError
from onethrone.harness.common.progress import Progress, working
from onethrone.harness.experiments import case_folder
from onethrone.harness.experiments.suspects import Suspects, condensed
from onethrone.harness.plan import checks
from onethrone.harness.plan.hosts import host_spec, on_hosts
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.plan.trust import NO_TRUST, Trust
from onethrone.harness.results import shrink_file
from onethrone.harness.results.shrink_file import CONFIRMATIONS, ShrunkOnHosts
from onethrone.harness.runs.scheduling.run_schedule import impossible_faults, over_limits
from onethrone.harness.series.record import RunRecord
from onethrone.harness.series.runner import JOURNAL, Request, Series, program_of
from onethrone.harness.shrink import passes
from onethrone.harness.shrink.run import NotReproduced
from onethrone.harness.shrink.search import BudgetSpent, Case, Search, size
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.systems import registry
from onethrone.nemesis.schedule import Schedule, ScheduleError, parse

CASES = "cases"
STARVED_MAX = 3
"""Maximum number of starved runs of one schedule.  Then the search passes it over, and does not count as finished."""


class Effort(NamedTuple):
    """How hard to try."""

    tries: int = 2
    failures: int = 1
    """A case fails if this many of its `tries` do."""
    budget_s: float = 600.0
    runs_max: int = 2000
    """No run starts after this many seconds, or this many runs."""
    jobs: int | None = 1
    """Maximum number of runs side by side; None: as many as the machine carries."""


class HostSearch:
    """One search on the plan's hosts, with the runs of earlier ones in the same folder."""

    def __init__(
        self,
        plan: Plan,
        schedule: Schedule,
        guarantees: Sequence[str],
        suspects: Suspects,
        series: Series,
        effort: Effort,
        log: Callable[[str], None],
    ) -> None:
        """See `shrink_on_hosts`.  Raises UsageError for a folder that holds something else."""
        self._lease = system_of(plan).profile().lease if registry.is_lease(plan.system) else None
        schedule = schedule.for_lease(self._lease.duration_s) if self._lease else schedule
        self._plan, self._original, self._guarantees, self._folder = plan, schedule, guarantees, series.folder
        self._effort, self._log, self._started = effort, log, time.monotonic()
        self._codes = suspects.codes if self._lease else frozenset()
        cut = [] if suspects.before is None else [self._reduced(suspects.before)]
        self._reruns = [*cut, schedule]
        self._guesses = [self._reduced(guess) for guess in suspects.guesses]
        self._needs_faults = bool(schedule.faults) and suspects.before != frozenset()
        self._series, self._program = series, program_of(plan)
        self._runs_max = len(self._runs) + effort.runs_max
        self._schedules: dict[str, Schedule] = {}
        self._starved: Counter[str] = Counter()
        """By a schedule's JSON: the schedule, and its starved runs in this search."""
        self._measured: list[shrink_file.Case] = []
        self._saved: list[shrink_file.Case] = []
        """The smallest cases as the runs last showed them, and the same as they were written."""
        self._round_s = 0.0
        """How long the latest run took."""
        self._at_once = 1
        """The most runs that went side by side."""
        if any(record.program not in ("", self._program) for record in series.records):
            raise UsageError(
                "the runs in this folder tested a different system or different settings",
                where=str(series.folder),
                remedy="Choose another folder.",
            )

    def run(self) -> bool:
        """Search until nothing smaller fails, or nothing at all.  False if it was cut short.  Raises HarnessError."""
        try:
            self._search()
        except BudgetSpent:
            self._confirm()
            while self._advance((), self._guarantees[0]):
                self._confirm()
            return False
        self._series.stop()  # what spare labs began is not needed any more
        return max(self._starved.values(), default=0) < STARVED_MAX and not self._unconfirmed()

    def _search(self) -> None:
        """Take the steps of the search, first those that gain most (rule 4)."""
        worst, quick, thorough = self._guarantees[0], self._effort.failures, self._effort.tries
        for schedules, tries in ((self._guesses if self._needs_faults else [], quick), (self._reruns, thorough)):
            for number in range(len(schedules)):
                if not self._smallest(worst):
                    self._fails(schedules[number:], worst, tries)
        aim = next((guarantee for guarantee in self._guarantees if self._smallest(guarantee)), "")
        if not aim:
            self._confirm()
            return
        for guarantee in dict.fromkeys([aim, *self._violated()]):
            holds = [] if catalog.is_liveness(guarantee) else [passes.no_holds]
            others = [] if self._lease else [*holds, passes.fewer_servers]
            self._shrink(guarantee, [passes.fewer_faults, *others], quick, always_condensed=True)
        self._shrink(aim, [passes.fewer_faults], thorough)
        if not self._lease:
            self._shrink(aim, [passes.simpler_faults, passes.plainer_params], quick)

    def _shrink(
        self, guarantee: str, steps: Sequence[passes.Pass], tries: int, *, always_condensed: bool = False
    ) -> None:
        """Apply these passes to the promise's smallest case, and confirm the result.  Raises BudgetSpent."""
        smallest = self._smallest(guarantee)
        assert smallest is not None
        queue: list[Case] = []
        condenses = always_condensed or condensed(smallest, self._lease) == smallest

        def prefetch(cases: Sequence[Case]) -> None:
            queue[:] = cases

        def fails(case: Case) -> tuple[int, ...]:
            schedules = [each.schedule for each in queue[queue.index(case) :]]
            schedules = [condensed(each, self._lease) for each in schedules] if condenses else schedules
            # hosts have no seeds, so 0 stands for a failure
            return (0,) if self._fails(schedules, guarantee, tries) else ()

        search = Search(_case(smallest), fails, prefetch=prefetch)
        search.run(steps)
        if not search.complete:
            raise BudgetSpent
        self._confirm()

    def _reduced(self, ids: Collection[str]) -> Schedule:
        return condensed(self._original.only(fault for fault in self._original.faults if fault.id in ids), self._lease)

    # ---- runs --------------------------------------------------------------------------------------------------------

    def _fails(self, schedules: Sequence[Schedule], guarantee: str, tries: int) -> bool:
        """Run the first schedule until that is decided.  Spare labs take the others.  Raises BudgetSpent."""

        def wanted() -> Iterator[Schedule]:
            for schedule in schedules:
                if self._has_failed(schedule, guarantee):
                    return
                while self._is_open(schedule, guarantee, tries) and self._begun(schedule, guarantee) < tries:
                    if not self._may_explore():
                        return
                    yield schedule

        while self._is_open(schedules[0], guarantee, tries):
            if not self._may_explore() or not self._advance(wanted(), guarantee):
                raise BudgetSpent
        return self._has_failed(schedules[0], guarantee)

    def _confirm(self) -> None:
        """Run the smallest cases until each has a rate, or the budget is spent."""

        def wanted() -> Iterator[Schedule]:
            for guarantee, schedule in self._unconfirmed():
                while self._begun(schedule, guarantee) < CONFIRMATIONS and min(self._left()) > 0:
                    yield schedule

        while (cases := self._unconfirmed()) and self._advance(wanted(), cases[0][0]):
            pass

    def _advance(self, schedules: Iterable[Schedule], guarantee: str) -> bool:
        """Start these schedules as labs allow, and save the result when a run ends.  False if there is no run."""

        def requests() -> Iterator[Request]:
            for schedule in schedules:
                self._at_once = max(self._at_once, len(self._series.running) + 1)
                work.limit(max(0.0, self._left()[0]) + schedule.expected_s)  # the last run may begin just in time
                yield Request(self._plan_for(schedule), schedule)

        with working(f"run {len(self._runs) + 1}", at_most_s=max(0.0, self._left()[0]) + self._round_s) as work:
            ended = self._series.advance(requests())
        if ended is None:
            return False
        record, self._round_s = ended.result(), ended.took_s
        self._starved[record.schedule] += record.starved and guarantee not in record.violated
        self.save()
        self._log(self._describe(record, guarantee))
        return True

    def _describe(self, record: RunRecord, guarantee: str) -> str:
        schedule, violated = self._schedule_of(record), violated_alike(record, self._codes)
        messages = {"violated": f"{guarantee} was violated", "held": f"{guarantee} held", "unknown": "inconclusive"}
        if guarantee not in violated:
            messages["violated"] = f"{guarantee} was violated, but in a different way"
        if record.starved:
            messages["unknown"] = "not counted, because the hosts were short of CPU time"
        servers = f" on {schedule.servers} servers" if schedule.servers != self._original.servers else ""
        others = join_with_and([name for name in violated if name != guarantee])
        label = f"run {len(self._runs)}, {plural(len(schedule.faults), 'fault')}{servers}"
        return f"{label}: {messages[record.outcome(guarantee)]}" + (f"; the run violated {others}" if others else "")

    def _plan_for(self, schedule: Schedule) -> Plan:
        """The plan, with fewer hosts if the schedule has fewer servers than the original."""
        if schedule.servers >= self._original.servers:
            return self._plan
        return self._plan.replace(hosts=on_hosts(self._plan.hosts, host_spec(self._plan.hosts).first(schedule.servers)))

    def _is_allowed(self, schedule: Schedule) -> bool:
        if self._needs_faults and not schedule.faults:
            return False
        if schedule.servers < self._original.servers:
            hosts = host_spec(self._plan.hosts)
            if not hosts.provisioned or len(hosts.names) != self._original.servers or schedule.servers % 2 == 0:
                return False
            try:
                checks.check(self._plan_for(schedule), "")
            except UsageError:  # it names one of the other hosts, or its system needs them
                return False
        plan = self._plan_for(schedule)
        if plan.hosts.spares and impossible_faults(plan, schedule):  # such as one that needs another spare host
            return False
        return not over_limits(plan, schedule)  # a simpler fault may hit more servers

    # ---- the budget --------------------------------------------------------------------------------------------------

    def _left(self) -> tuple[float, int]:
        """The seconds in which runs may still start, and their number."""
        left_s = self._started + self._effort.budget_s - time.monotonic()
        return left_s, self._runs_max - len(self._runs) - len(self._series.running)

    def _may_explore(self) -> bool:
        """Whether there is more left than confirming needs: the cases so far, and one that the next run may find.

        Confirming gets at most half of the budget, and none is saved for it while no case is smaller than the original.
        """
        cases = filter(None, map(self._smallest, self._violated()))
        has_shrunk = any(len(case.faults) < len(self._original.faults) for case in cases)
        missing = {
            case.to_json(): CONFIRMATIONS - self._begun(case, guarantee) for guarantee, case in self._unconfirmed()
        }
        runs = sum(missing.values()) + CONFIRMATIONS - 1 if has_shrunk else 0
        left_s, left_runs = self._left()
        needed_s = math.ceil(runs / self._at_once) * self._round_s
        return left_s > min(needed_s, self._effort.budget_s / 2) and left_runs > min(runs, self._effort.runs_max // 2)

    # ---- what the runs show ------------------------------------------------------------------------------------------

    @property
    def _runs(self) -> list[RunRecord]:
        """The runs that count: those whose schedule is known, and that ran to their end."""
        return [run for run in self._series.records if run.program and not (run.interrupted or run.repair)]

    def _schedule_of(self, run: RunRecord) -> Schedule:
        if run.schedule not in self._schedules:
            self._schedules[run.schedule] = _parsed(run.schedule, self._folder)
        return self._schedules[run.schedule]

    def _failing(self, guarantee: str) -> list[RunRecord]:
        return [run for run in self._runs if guarantee in violated_alike(run, self._codes)]

    def _results(self, schedule: Schedule, guarantee: str) -> list[bool]:
        """For each try of the schedule, whether it broke the promise."""
        text = schedule.to_json()
        runs = [(guarantee in violated_alike(run, self._codes), run) for run in self._runs if run.schedule == text]
        return [violated for violated, run in runs if violated or not run.starved]

    def _begun(self, schedule: Schedule, guarantee: str) -> int:
        """The number of its tries, with those in progress."""
        return len(self._results(schedule, guarantee)) + sum(run.schedule == schedule for run in self._series.running)

    def _has_failed(self, schedule: Schedule, guarantee: str) -> bool:
        return sum(self._results(schedule, guarantee)) >= self._effort.failures

    def _is_open(self, schedule: Schedule, guarantee: str, tries: int) -> bool:
        """Whether the schedule has not failed, and still can within its tries."""
        results = self._results(schedule, guarantee)
        missing = self._effort.failures - sum(results)
        has_tries = 0 < missing <= tries - len(results) and self._starved[schedule.to_json()] < STARVED_MAX
        return has_tries and self._is_allowed(schedule)

    def _smallest(self, guarantee: str, *, confirmed_first: bool = False) -> Schedule | None:
        """The best schedule that has broken the promise often enough, of those that stem from the original.

        The runs that one lacks for its confirmation count as failures.  So it gets them until it has lost (rule 5).
        """

        def order(schedule: Schedule) -> tuple[object, ...]:
            results = self._results(schedule, guarantee)
            is_unconfirmed = confirmed_first and len(results) < CONFIRMATIONS
            passing = results.count(False) / max(len(results), CONFIRMATIONS)
            has_idle_time = condensed(schedule, self._lease) != schedule
            return len(schedule.faults), is_unconfirmed, passing, schedule.servers, has_idle_time, size(_case(schedule))

        failing = {run.schedule: self._schedule_of(run) for run in self._failing(guarantee)}.values()
        related = [each for each in failing if each.seed == self._original.seed and self._has_failed(each, guarantee)]
        return min((each for each in related if each.servers <= self._original.servers), key=order, default=None)

    def _violated(self) -> list[str]:
        """The promises that have a smallest case, the worst first."""
        codes = {catalog.guarantee_of(code): code for run in self._runs for code in reversed(run.codes)}
        guarantees = dict.fromkeys(guarantee for run in self._runs for guarantee in run.violated)
        return sorted(
            filter(self._smallest, guarantees), key=lambda name: catalog.impact_rank(name, codes.get(name, ""))
        )

    def _unconfirmed(self) -> list[tuple[str, Schedule]]:
        """The smallest cases that lack runs and can get them, with their promises; the cheapest first."""
        cases = [(guarantee, case) for guarantee in self._violated() if (case := self._smallest(guarantee))]
        lacking = [
            (guarantee, case) for guarantee, case in cases if len(self._results(case, guarantee)) < CONFIRMATIONS
        ]
        possible = [(guarantee, case) for guarantee, case in lacking if self._starved[case.to_json()] < STARVED_MAX]
        return sorted(possible, key=lambda each: len(each[1].faults))

    # ---- the result --------------------------------------------------------------------------------------------------

    def save(self, *, whole: bool = False, interrupted: bool = False) -> ShrunkOnHosts:
        """Save the smallest cases so far, and the result.  Raises OSError."""
        smallest = {name: best for name in self._violated() if (best := self._smallest(name, confirmed_first=True))}
        aims = [name for name in self._guarantees if name in smallest]
        halved = [name for name in aims if 2 * len(smallest[name].faults) <= len(self._original.faults)]
        guarantee = next(iter(halved or aims), self._guarantees[0])  # see rule 6
        measured = [self._measure(name, schedule, name == guarantee) for name, schedule in smallest.items()]
        if measured != self._measured:
            shutil.rmtree(self._folder / CASES, ignore_errors=True)
            self._saved = [self._write(case, smallest[case.guarantee]) for case in measured]
            self._measured = measured
        cases = {case.guarantee: case for case in self._saved}
        schedule, case = smallest.get(guarantee, self._original), cases.get(guarantee, shrink_file.Case(guarantee))
        distinct = {rerun.to_json(): rerun for rerun in self._reruns}.values()
        reruns = [violated for rerun in distinct for violated in self._results(rerun, guarantee)]
        result = ShrunkOnHosts(
            guarantee=guarantee,
            system=self._plan.system,
            servers=schedule.servers,
            faults=len(schedule.faults),
            faults_before=len(self._original.faults),
            fault_types=[fault.type for fault in schedule.faults],
            failing=case.run,
            reruns=len(reruns),
            reproduced=sum(reruns),
            case_runs=case.runs,
            case_failures=case.failures,
            runs=len(self._runs),
            took_s=round(time.monotonic() - self._started, 1),
            whole=whole,
            interrupted=interrupted,
            impact=case.impact,
            cases=self._saved,
        )
        shrink_file.save(result, self._folder)
        return result

    def _measure(self, guarantee: str, schedule: Schedule, is_result: bool) -> shrink_file.Case:
        text, results = schedule.to_json(), self._results(schedule, guarantee)
        record = next(run for run in self._failing(guarantee) if run.schedule == text)
        name = re.sub(r"[^\w-]", "_", guarantee)[:80]  # a journal may come from anybody
        return shrink_file.Case(
            guarantee,
            servers=schedule.servers,
            runs=len(results),
            failures=sum(results),
            folder="." if is_result else f"{CASES}/{name}",
            run=record.run,
        )

    def _write(self, case: shrink_file.Case, schedule: Schedule) -> shrink_file.Case:
        return case_folder.write(case, self._plan_for(schedule), schedule, self._folder)

    @property
    def starved_runs(self) -> int:
        return self._starved.total()


def shrink_on_hosts(
    plan: Plan,
    schedule: Schedule,
    guarantees: Sequence[str],
    suspects: Suspects,
    out: Path,
    effort: Effort,
    progress: Progress,
    trust: Trust = NO_TRUST,
) -> ShrunkOnHosts:
    """Find the smallest schedule that breaks a promise on the plan's hosts, and save it in `out` with all runs.

    Args:
        guarantees: Those that the schedule broke, worst first.
        suspects: For the first of them.

    Raises:
        NotReproduced: No run broke any of the promises.
        KeyboardInterrupt: It came before one did.  A later one only ends the search, which keeps its best case.
        UsageError: The folder holds something else, or the plan cannot run.
        HarnessError: A fault could not be undone.
    """
    if not _is_for_search(out):
        raise UsageError(f"{out}: the folder is not empty", remedy="Choose another folder.")
    with Series(out, "search", progress, trust, effort.jobs) as series:
        search = HostSearch(plan, schedule, guarantees, suspects, series, effort, progress.log)
        try:
            search.save()
            result = search.save(whole=search.run())
        except KeyboardInterrupt:
            series.stop()
            result = search.save(interrupted=True)
            if not result.failing:
                raise
            progress.announce("interrupted; the smallest case found so far was saved")
    if not result.failing:
        often = "" if effort.failures == 1 else f" {effort.failures} times"
        starved = f"; the hosts were short of CPU time in {search.starved_runs} of them" if search.starved_runs else ""
        raise NotReproduced(
            f"could not reproduce the {guarantees[0]} violation{often} with {plural(len(schedule.faults), 'fault')} "
            f"in {plural(result.runs, 'run')}{starved}",
            remedy="To keep trying, rerun with the same --out and increase --tries, --runs or --budget.",
        )
    return result


def violated_alike(record: RunRecord, codes: Collection[str]) -> tuple[str, ...]:
    """The promises that a run broke.  One that has some of these codes counts only if it broke with one of them."""
    constrained = set(map(catalog.guarantee_of, codes))
    alike = {catalog.guarantee_of(code) for code in record.codes if code in codes}
    return tuple(guarantee for guarantee in record.violated if guarantee in alike or guarantee not in constrained)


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
        raise UsageError(f"{folder / JOURNAL}: the file is corrupt, so choose another folder: {error}") from None
