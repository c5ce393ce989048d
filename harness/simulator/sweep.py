"""Many seeds on many cores: batches of simulated runs on an executor of `concurrent.futures`.

The model.  A sweep submits batches of seeds and counts the results.  The executor is a pool of processes here,
or Dask's on a cluster.  Little data travels: a `SweepSpec` and seeds go out, and a `SeedResult` comes back for each.  A
run is a function of its seed, so a failing one is simply run again here to save its folder.  The rules:

1.  Every seed is counted once.  A batch whose worker died is submitted again.
2.  A batch that keeps killing its workers is halved, and tried by itself, until the seed that does it is found; that
    seed is `unknown`, and the sweep with it.
3.  A cluster that is gone (no scheduler, or no worker left) ends the sweep: it reports its counts so far, and is
    `unknown`.
4.  Invalid beats unknown beats valid.  A run in which a server failed is unknown at best, as in a campaign.
5.  The canary.  A planted bug is run over some of the seeds (`CANARY`).  If it is not found, the harness is blind, and
    the verdict is unknown, whatever else was seen.

Example: `Sweep(SweepSpec(), range(1000), jobs=2).run()` is a thousand chaotic minutes, judged.
"""

from __future__ import annotations

import itertools
import math
import multiprocessing
import signal
import time
import traceback
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, CancelledError, Executor, Future, wait
from concurrent.futures.process import BrokenProcessPool
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from onethrone.checker.group_results import combine
from onethrone.checker.plural import plural
from onethrone.checker.results import Valid
from onethrone.checker.summary import LongestTimes
from onethrone.harness.common import signals
from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.worker import make_processes
from onethrone.nemesis.faults import Fault
from onethrone.nemesis.schedule import Schedule

BATCH = 8
"""Seeds per batch: enough to make the cost of submitting it small."""
BATCHES_WAITING = 2
"""Batches queued for each worker besides its current one, so that it never idles."""
TRIES = 3
"""Maximum number of times that a seed, run alone, may kill its worker before it is abandoned."""
LISTED_MAX = 100
"""Maximum number of failing seeds to list. The rest are only counted."""

CONNECT_S = 20
"""For the scheduler of a cluster to answer."""
SILENCE_S = 20.0
"""Seconds without a result before we check that the cluster is still there."""

CANARY = "forgets-epoch"
CANARY_FIRST, CANARY_EVERY = 3, 200
"""The canary runs on the first seeds of a sweep, and then at this interval."""
CANARY_SCHEDULE = Schedule(
    seed=0,
    servers=3,
    warm_up_s=1.0,
    majority_at_s=10.0,
    full_recovery_at_s=11.0,
    duration_s=12.0,
    faults=(Fault("f1", "kill", 2.0, 1.0, "leader"), Fault("f2", "kill", 7.0, 1.0, "all")),
)
"""The bug needs a restart, and a drawn storm may lack one that shows it."""


class SweepSpec(NamedTuple):
    """The inputs that all runs of a sweep share."""

    servers: int = 5
    schedule: Schedule | None = None
    bug: str = ""
    settings: SimulatorSettings = SimulatorSettings()

    def recipe(self, seed: int) -> RunRecipe:
        return RunRecipe(seed, self.servers, self.schedule, self.bug, self.settings)


class SeedResult(NamedTuple):
    """The result of one seed."""

    seed: int
    valid: Valid
    violated: tuple[str, ...]
    """The promises that it broke."""
    summary: str
    seconds: float
    """Simulated time."""
    messages: int
    failures: tuple[str, ...]
    """Cores that raised, disks that did not load, or the simulator's own failure."""
    codes: tuple[str, ...] = ()
    """The distinct codes of its violations."""
    longest: LongestTimes = LongestTimes()
    failovers: int = 0


class Batch(NamedTuple):
    """Seeds to run, and how many workers have died running them."""

    spec: SweepSpec
    seeds: tuple[int, ...]
    canary: bool = False
    deaths: int = 0


class BatchResult(NamedTuple):
    results: tuple[SeedResult, ...]
    took_s: float


def run_batch(batch: Batch) -> BatchResult:
    """Run the seeds of a batch. This is the task that a worker executes."""
    started = time.process_time()
    results = []
    for seed in batch.seeds:
        try:
            results.append(_run_seed(batch.spec, seed))
        except Exception:  # noqa: BLE001 - a defect of the simulator must name its seed, and lose no other
            text = traceback.format_exc()
            results.append(SeedResult(seed, "unknown", (), "the simulator failed: " + text, 0.0, 0, (text,)))
    return BatchResult(tuple(results), time.process_time() - started)


def classify(run: SimulatedRun) -> tuple[Valid, str]:
    """The verdict of a run for a sweep, and the reason if it is not valid."""
    if run.verdict.valid_among_many is not True:
        return run.valid, run.verdict.summary
    if run.failures:
        return "unknown", "no guarantee was violated, but a server crashed on its own"
    return True, ""


def _run_seed(spec: SweepSpec, seed: int) -> SeedResult:
    run = spec.recipe(seed).run()
    valid, reason = classify(run)
    return SeedResult(
        seed,
        valid,
        tuple(run.violated),
        reason,
        run.seconds,
        run.messages,
        failures=tuple(run.failures[:3]),
        codes=tuple(dict.fromkeys(violation.code for violation in run.verdict.violations)),
        longest=run.verdict.longest,
        failovers=run.verdict.failovers or 0,
    )


@dataclass
class SweepTally:
    """The totals of a sweep so far."""

    counts: Counter[Valid] = field(default_factory=Counter)
    failing: list[SeedResult] = field(default_factory=list)
    """The first `LISTED_MAX` seeds that were not valid."""
    violated: Counter[str] = field(default_factory=Counter)
    """Promise to the number of runs that broke it."""
    codes: Counter[str] = field(default_factory=Counter)
    """Code to the number of runs with such a violation."""
    seconds: float = 0.0
    messages: int = 0
    failovers: int = 0
    longest: LongestTimes = field(default_factory=LongestTimes)
    core_s: float = 0.0
    """CPU seconds of all workers."""
    wall_s: float = 0.0
    canary_runs: int = 0
    canary_found: int = 0
    deaths: int = 0
    """Workers that died."""
    problems: list[str] = field(default_factory=list)
    """Reasons, other than the runs' verdicts, why the sweep is unknown at best."""

    @property
    def runs(self) -> int:
        return sum(self.counts.values())

    @property
    def valid(self) -> Valid:
        verdict = combine(self.counts)
        if verdict is not False and (self.problems or not self.runs):
            return "unknown"
        return verdict

    def add(self, batch: Batch, done: BatchResult) -> None:
        self.core_s += done.took_s
        if batch.canary:
            self.canary_runs += len(done.results)
            self.canary_found += sum(result.valid is False for result in done.results)
            return
        for result in done.results:
            self.counts[result.valid] += 1
            self.seconds += result.seconds
            self.messages += result.messages
            self.failovers += result.failovers
            self.longest |= result.longest
            self.violated.update(result.violated)
            self.codes.update(result.codes)
            if result.valid is not True:
                self.failing.append(result)
        if len(self.failing) > LISTED_MAX:
            # Those that broke a promise first; results come in any order, and the lowest seeds are named.
            self.failing.sort(key=lambda result: (result.valid is not False, result.seed))
            del self.failing[LISTED_MAX:]


class Sweep:
    """`run` returns when all seeds are done, the time is up, or it is interrupted."""

    def __init__(
        self,
        spec: SweepSpec,
        seeds: Iterable[int],
        *,
        jobs: int,
        until_s: float = math.inf,
        scheduler: str = "",
        watch: Callable[[SweepTally], None] = lambda tally: None,
    ) -> None:
        """`scheduler`: the address of a Dask scheduler, in place of `jobs` processes; `watch` receives the progress."""
        self.tally = SweepTally()
        self._spec = spec
        self._seeds = iter(seeds)
        self._workers = max(1, jobs)
        self._until_s = until_s
        self._scheduler = scheduler
        self._watch = watch
        self._retries: deque[Batch] = deque()
        self._in_flight: dict[Future[BatchResult], Batch] = {}
        self._fresh = self._batches()

    def run(self) -> SweepTally:
        tally = self.tally
        started = last_result_at = time.monotonic()
        pool = make_pool(self._workers, self._scheduler)
        try:
            with signals.handled((signal.SIGTERM, signal.SIGHUP), signals.interrupt):
                while True:
                    time_is_up = time.monotonic() - started >= self._until_s
                    if not self._submit(pool.executor, time_is_up) and not self._in_flight:
                        break
                    done, _ = wait(self._in_flight, timeout=0.5, return_when=FIRST_COMPLETED)
                    pool_broke = False
                    for future in done:
                        pool_broke |= self._collect(future, self._in_flight.pop(future))
                    if pool_broke:
                        pool = self._restart(pool)
                    if done:
                        last_result_at = time.monotonic()
                    elif time.monotonic() - last_result_at > SILENCE_S:
                        pool.check()
                        last_result_at = time.monotonic()
                    tally.wall_s = time.monotonic() - started
                    self._watch(tally)
        except KeyboardInterrupt:
            tally.problems.append("the simulation was interrupted")
            pool.abandon()
        except DaskClusterGone as error:
            tally.problems.append(f"the Dask cluster is unavailable: {error}")
        else:
            self._check_canary()  # a sweep that ended early is unknown anyway, and its canary may not have run
        finally:
            pool.close()
            tally.wall_s = time.monotonic() - started
        return tally

    def _check_canary(self) -> None:
        tally = self.tally
        if tally.runs and not self._spec.bug and not tally.canary_found:
            runs = plural(tally.canary_runs, "run")
            tally.problems.append(
                f"the self-test did not find the planted bug {CANARY!r} in {runs}, so real bugs may be missed too"
            )

    # ---- batches ---------------------------------------------------------------------------------------------------

    def _batches(self) -> Iterator[Batch]:
        """The batches of the sweep, with the canary's among them."""
        canary = SweepSpec(CANARY_SCHEDULE.servers, CANARY_SCHEDULE, CANARY)
        for number in itertools.count():
            seeds = tuple(itertools.islice(self._seeds, BATCH if number >= self._workers else 1))
            if not seeds:
                return
            if not self._spec.bug and (number < CANARY_FIRST or number % (CANARY_EVERY // BATCH) == 0):
                yield Batch(canary, seeds[:1], canary=True)
            yield Batch(self._spec, seeds)

    def _submit(self, executor: Executor, time_is_up: bool) -> bool:
        """Keep the workers busy. Return False when no batch is left to submit."""
        while True:
            suspect = bool(self._retries) and self._retries[0].deaths >= 2
            room = 1 if suspect or self._suspect_in_flight() else self._workers * (1 + BATCHES_WAITING)
            if len(self._in_flight) >= room:
                return True
            if self._retries:
                batch = self._retries.popleft()
            else:
                fresh = None if time_is_up else next(self._fresh, None)
                if fresh is None:
                    return False
                batch = fresh
            try:
                self._in_flight[executor.submit(run_batch, batch)] = batch
            except BrokenProcessPool:
                failed: Future[BatchResult] = Future()
                failed.set_exception(BrokenProcessPool("a worker died"))
                self._in_flight[failed] = batch
                return True

    def _suspect_in_flight(self) -> bool:
        """Whether a batch that may kill its worker is running. It runs alone, so no other is blamed."""
        return any(batch.deaths >= 2 for batch in self._in_flight.values())

    def _collect(self, future: Future[BatchResult], batch: Batch) -> bool:
        """Count a batch's results. Return True if its worker died instead."""
        try:
            done = future.result()
        except (BrokenProcessPool, CancelledError):
            self._retry(batch)
            return True
        except Exception as error:
            if type(error).__name__ not in ("KilledWorker", "FutureCancelledError", "CommClosedError"):
                raise
            self._retry(batch)  # Dask tried the batch on several workers, and each died
            return False
        self.tally.add(batch, done)
        return False

    def _retry(self, batch: Batch) -> None:
        self.tally.deaths += 1
        batch = batch._replace(deaths=batch.deaths + 1)
        middle = len(batch.seeds) // 2
        if batch.deaths > 2 and middle:
            self._retries.extend(batch._replace(seeds=part) for part in (batch.seeds[:middle], batch.seeds[middle:]))
        elif batch.deaths > 2 + TRIES:
            text = f"the worker process for this seed died {TRIES} times"
            self.tally.add(batch, BatchResult((SeedResult(batch.seeds[0], "unknown", (), text, 0.0, 0, (text,)),), 0.0))
        else:
            self._retries.append(batch)

    def _restart(self, pool: Pool) -> Pool:
        """Replace a pool in which a process died, and queue its unfinished batches again."""
        for future, batch in list(self._in_flight.items()):
            del self._in_flight[future]
            if future.done() and not future.cancelled() and future.exception() is None:
                self._collect(future, batch)
            else:
                self._retry(batch)
        pool.close()
        return make_pool(self._workers, self._scheduler)


# ---- executors -------------------------------------------------------------------------------------------------------


class DaskClusterGone(Exception):
    """The cluster cannot be reached, or has no worker: nothing more will come of it."""


class Pool(NamedTuple):
    """`check` raises DaskClusterGone when nothing can come back any more; `abandon` ends what is under way at once."""

    executor: Executor
    close: Callable[[], None]
    check: Callable[[], object]
    abandon: Callable[[], None] = lambda: None


def make_pool(jobs: int, scheduler: str = "") -> Pool:
    """Processes of this machine, or the workers of a Dask cluster (DaskClusterGone: there is none there)."""
    if not scheduler:
        executor = make_processes(jobs)
        return Pool(executor, lambda: executor.shutdown(wait=True, cancel_futures=True), lambda: None, _kill)
    client = connect(scheduler)
    # pure=False: two batches are two tasks, also where their arguments are the same.
    return Pool(client.get_executor(pure=False), client.close, lambda: _check(client))


def _kill() -> None:
    """A worker is deaf to Ctrl-C, and may be at a batch, or at its own start, for seconds."""
    for process in multiprocessing.active_children():
        process.kill()


def workers_of(scheduler: str) -> int:
    """How many tasks a Dask cluster runs at once.  Raises DaskClusterGone, and ImportError: Dask is not installed."""
    client = connect(scheduler)
    try:
        return _check(client)
    finally:
        client.close()


def _check(client: Any) -> int:
    try:
        threads = int(sum(client.nthreads().values()))
    except (OSError, RuntimeError, TimeoutError) as error:
        raise DaskClusterGone(f"the scheduler is not responding: {error}") from None
    if not threads:
        raise DaskClusterGone("it has no workers")
    return threads


def connect(scheduler: str) -> Any:
    """A Dask client.  Raises DaskClusterGone, and ImportError: Dask is not installed."""
    from distributed import Client

    try:
        return Client(scheduler, timeout=CONNECT_S)  # type: ignore[no-untyped-call]
    except (OSError, ValueError, TimeoutError) as error:
        raise DaskClusterGone(str(error)) from None


# ---- figures ---------------------------------------------------------------------------------------------------------


def wilson(hits: int, total: int) -> tuple[float, float]:
    """Wilson's 95 % confidence interval for a proportion. It stays within 0 and 1 even for few runs."""
    if not total:
        return 0.0, 1.0
    from scipy.stats import binomtest  # lazily: the import takes about a second

    interval = binomtest(hits, total).proportion_ci(method="wilson")
    return float(interval.low), float(interval.high)
