"""Decides whether a case still fails, by simulating it.

A case fails if one of a few seeds breaks the promise with the same violation code.  The seeds on which it failed before
come first, then others, because a smaller schedule changes the history of every seed.

With a planted bug, the correct server must also get the verdict that it got on the original schedule (`baseline`).  A
case that the correct server fails too, or in which too little happens to judge it, shows nothing about the bug.

Runs that may be needed soon start early on other cores (`prefetch`).  That affects only the speed: runs are
deterministic, and only those that are used count against the budget.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from itertools import islice
from typing import NamedTuple

from onethrone.checker.results import Valid, Violation
from onethrone.harness.common import signals
from onethrone.harness.shrink.search import BudgetSpent, Case, Seeds
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.worker import make_processes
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
    valid: Valid
    violated: list[str]
    """The broken promises, the earliest violation first."""
    vacuous: bool
    """Whether the verdict is unknown only because no fault happened."""
    suspects: dict[str, tuple[frozenset[str], ...]]
    """Guesses for each broken promise: ids of faults that may be all that its first violation needs."""
    codes: tuple[str, ...]
    """The distinct codes of the violations, in time order."""
    schedule: Schedule
    """The schedule as it ran, with the length of each wait."""


def run_case(run: CaseInputs) -> CaseResult:
    result = simulate(
        run.seed,
        servers=run.case.schedule.servers + run.settings.observers,
        schedule=run.case.schedule,
        bug=run.bug,
        settings=run.settings,
        parameters=run.case.parameters,
    )
    first: dict[str, Violation] = {}
    for violation in result.verdict.violations:
        first.setdefault(violation.guarantee, violation)
    vacuous = result.valid == "unknown" and result.verdict.lacks_only_faults
    return CaseResult(
        result.valid,
        list(first),
        vacuous,
        {name: _suspects(result, violation) for name, violation in first.items()},
        tuple(dict.fromkeys(violation.code for violation in result.verdict.violations)),
        result.schedule,
    )


def _suspects(run: SimulatedRun, violation: Violation) -> tuple[frozenset[str], ...]:
    """Guess the cause of a violation: the active faults, the last few, or all before it. Smallest sets first."""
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
    """The predicate of a `Search`, on the simulator. Close it after use."""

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
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.shutdown(wait=True, cancel_futures=True)

    def __call__(self, case: Case) -> Seeds:
        for seed in _seeds(case):
            if self.fails(case, seed):
                return (seed, *(other for other in case.seeds if other != seed))[:SEEDS]
        return ()

    def fails(self, case: Case, seed: int) -> bool:
        """Whether the case fails with this seed. Raises BudgetSpent."""
        result = self._run(case, seed, self.bug)
        same = self.code in result.codes if self.code else self.guarantee in result.violated
        return same and self.passes_without_bug(case, seed)

    def passes_without_bug(self, case: Case, seed: int) -> bool:
        """Whether the correct server gets its baseline verdict, or lacks only a fault for it."""
        if self.baseline is None:
            return True
        result = self._run(case, seed, "")
        return not result.violated and (self.baseline == "unknown" or result.valid is True or result.vacuous)

    def outcome(self, case: Case, seed: int) -> CaseResult:
        """The result of the case with this seed."""
        return self._run(case, seed, self.bug)

    def verdict_without_bug(self, case: Case, seed: int) -> Valid:
        """The verdict on the correct server with this seed."""
        return self._run(case, seed, "").valid

    def prefetch(self, cases: Sequence[Case], seeds: int = SEEDS) -> None:
        """Start the runs of the cases that may be needed next, each on the given number of seeds."""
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
    """The seeds on which to try a case."""
    return [*case.seeds, *(seed for seed in range(2 * SEEDS) if seed not in case.seeds)][:SEEDS]
