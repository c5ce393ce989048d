"""Decides whether a case still fails, by simulating it.

A case fails if any of a few seeds violates the guarantee with the same violation code. The seeds that failed before are
tried first. Other seeds follow, because a smaller schedule changes the history of every seed.

With a planted bug, the correct server must also get the same verdict as with the original schedule (`baseline`). A case
says nothing about the bug if the correct server fails too, or if too little happens to check anything.

Runs that may be needed soon start early on other cores (`prefetch`). That affects only the speed, because runs are
deterministic and only the runs that are used count against the budget.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from itertools import islice
from typing import NamedTuple

from onethrone.checker.model.results import Valid, ViolationRecord
from onethrone.harness.reproduce.shrink.search import BudgetSpent, Case, Seeds
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.worker import make_processes
from onethrone.harness.util.process import signals
from onethrone.nemesis.schedule import Schedule

SEEDS = 2
"""Number of seeds on which each case is tried."""
LAST_FAULTS = (1, 2, 4)
"""How many faults before a violation are guessed to be its cause."""


class CaseInputs(NamedTuple):
    """The inputs of one run, as they are sent to a worker process."""

    case: Case
    seed: int
    bug: str
    settings: SimulatorSettings


class CaseResult(NamedTuple):
    """The parts of a simulated run's result that the search needs, as returned by a worker process."""

    valid: Valid
    violated: list[str]
    """The violated guarantees, in the order of their first violations."""
    lacks_only_faults: bool
    """Whether the run is inconclusive only because no fault was injected."""
    suspects: dict[str, tuple[frozenset[str], ...]]
    """For each violated guarantee, sets of fault ids that may be enough to cause its first violation."""
    codes: tuple[str, ...]
    """The distinct codes of the violations, in time order."""
    schedule: Schedule
    """The schedule as it ran, with the length of each wait."""


def run_case(run: CaseInputs) -> CaseResult:
    """Simulates a case with one seed, and summarizes the result."""
    result = simulate(
        run.seed,
        servers=run.case.schedule.servers + run.settings.observers,
        schedule=run.case.schedule,
        bug=run.bug,
        settings=run.settings,
        parameters=run.case.parameters,
    )
    first: dict[str, ViolationRecord] = {}
    for violation in result.verdict.violations:
        first.setdefault(violation.guarantee, violation)
    lacks_only_faults = result.valid == "unknown" and result.verdict.lacks_only_faults
    return CaseResult(
        result.valid,
        list(first),
        lacks_only_faults,
        {name: _suspects(result, violation) for name, violation in first.items()},
        tuple(dict.fromkeys(violation.code for violation in result.verdict.violations)),
        result.schedule,
    )


def _suspects(run: SimulatedRun, violation: ViolationRecord) -> tuple[frozenset[str], ...]:
    """Returns sets of fault ids that may have caused the violation, the smallest set first.

    The sets are the faults that were active, the last few faults before it, and all faults before it.
    """
    faults = run.schedule.faults_by_part()
    started = [
        faults[op.value["fault"]].id
        for op in run.ops
        if op.process == "nemesis" and op.type == "invoke" and op.value["step"] == "start" and op.time <= violation.time
    ]
    in_force = {faults[fault["fault"]].id for fault in violation.faults}
    guesses = [in_force, *({*started[-n:]} for n in LAST_FAULTS), {*started}]
    return tuple(sorted(set(map(frozenset, guesses)), key=lambda guess: (len(guess), sorted(guess))))


class FailurePredicate:
    """Tells a `Search` whether a case fails, by simulating it within a budget. Close it after use."""

    def __init__(
        self,
        guarantee: str,
        bug: str,
        settings: SimulatorSettings,
        *,
        runs_max: int,
        budget_s: float = math.inf,
        jobs: int = 1,
    ) -> None:
        self.guarantee = guarantee
        self.code = ""
        """The code that the violation must have; "" for any."""
        self.bug = bug
        self.settings = settings
        self.runs = 0
        self.baseline: Valid | None = None
        """The verdict that the correct server must get; None if that is not checked."""
        self.on_run: Callable[[], None] = lambda: None
        """Called at each run."""
        self.runs_max = runs_max
        self.prefetch_max = 2 * jobs * SEEDS
        self._until = time.monotonic() + budget_s
        self._pool: ProcessPoolExecutor | None = None
        if jobs > 1:
            self._pool = make_processes(jobs)
        self._prefetched: dict[tuple[bytes, int], Future[CaseResult]] = {}

    def close(self) -> None:
        """Shuts down the worker processes. Any later runs execute in this process."""
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.shutdown(wait=True, cancel_futures=True)

    def __call__(self, case: Case) -> Seeds:
        """Returns the case's seeds with a failing seed first, or () if the case does not fail."""
        for seed in _seeds(case):
            if self.fails(case, seed):
                return (seed, *(other for other in case.seeds if other != seed))[:SEEDS]
        return ()

    def fails(self, case: Case, seed: int) -> bool:
        """Returns True if this seed violates the guarantee, and the planted bug (if any) is the cause.

        Raises BudgetSpent.
        """
        result = self._run(case, seed, self.bug)
        same = self.guarantee in result.violated and (not self.code or self.code in result.codes)
        return same and self.passes_without_bug(case, seed)

    def passes_without_bug(self, case: Case, seed: int) -> bool:
        """Returns True if the case does as well without the planted bug as the original did.

        A run that is inconclusive only because it has no fault is accepted. Always True if there is no `baseline`.
        """
        if self.baseline is None:
            return True
        result = self._run(case, seed, "")
        return not result.violated and (self.baseline == "unknown" or result.valid is True or result.lacks_only_faults)

    def outcome(self, case: Case, seed: int) -> CaseResult:
        """Simulates the case with this seed and the planted bug, and returns the result."""
        return self._run(case, seed, self.bug)

    def verdict_without_bug(self, case: Case, seed: int) -> Valid:
        """Simulates the case with this seed on the correct server, and returns the verdict."""
        return self._run(case, seed, "").valid

    def prefetch(self, cases: Sequence[Case], seeds: int = SEEDS) -> None:
        """Starts simulating these cases in the background, each on up to `seeds` seeds.

        Earlier prefetched runs are discarded.
        """
        for future in self._prefetched.values():
            future.cancel()
        self._prefetched.clear()
        if self._pool is None or not cases:
            return
        upcoming = ((case, seed) for case in cases for seed in _seeds(case)[:seeds])
        for case, seed in islice(upcoming, self.prefetch_max):
            try:
                future = self._pool.submit(run_case, CaseInputs(case, seed, self.bug, self.settings))
            except BrokenProcessPool:
                return
            self._prefetched[case.key(), seed] = future

    def _run(self, case: Case, seed: int, bug: str) -> CaseResult:
        """Counts one run against the budget and returns its result, using a prefetched run if there is one.

        Raises BudgetSpent if no runs or time are left.
        """
        if self.runs >= self.runs_max or time.monotonic() >= self._until:
            raise BudgetSpent
        self.runs += 1
        self.on_run()
        prefetched = self._prefetched.pop((case.key(), seed), None) if bug == self.bug else None
        if prefetched is not None:
            try:
                return signals.result(prefetched)
            except BrokenProcessPool:
                self.close()  # a worker died, perhaps out of memory: continue in this process
        return run_case(CaseInputs(case, seed, bug, self.settings))


def _seeds(case: Case) -> list[int]:
    """Returns the seeds on which to try a case: its own seeds first, and then the lowest others."""
    return [*case.seeds, *(seed for seed in range(2 * SEEDS) if seed not in case.seeds)][:SEEDS]
