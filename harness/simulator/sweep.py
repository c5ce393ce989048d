"""Many seeds on many cores: batches of simulated runs on an executor of `concurrent.futures`.

The model.  A sweep hands out batches of seeds and counts what comes back.  The executor is a pool of processes here,
or Dask's on a cluster.  What travels is small: a `Spec` and seeds go out, and for each seed comes back how it ended; a
run is a function of its seed, so a failing one is simply run again here to keep its folder.  The rules:

1.  Every seed is counted once.  A batch whose worker died is handed out again; only what came back is counted.
2.  A batch that keeps killing its workers is halved, and tried by itself, until the seed that does it is found; that
    seed is `unknown`, and the sweep with it.
3.  A cluster that is gone (no scheduler, or no worker left) ends the sweep: what was counted is said, and it is
    `unknown`.
4.  Invalid beats unknown beats valid.  A run in which a server failed is unknown at best, as in a campaign.
5.  The canary.  A planted bug is run over some of the seeds (`CANARY`).  If it is not found, the harness is blind, and
    the verdict is unknown, whatever else was seen.
6.  In a guided sweep each seed is a search of many runs (`harness.simulator.guided`), and ends as the worst of them.
    A worker sends the search back every `SLICE_S`, and it is handed out again.  So its runs count as they are made, and
    a search that the time limit or Ctrl-C cuts short ends as the worst of its runs so far.

Example: `Sweep(SweepSpec(), range(1000), jobs=2).run()` is a thousand chaotic minutes, judged.
"""

from __future__ import annotations

import itertools
import math
import multiprocessing
import pickle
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
from onethrone.harness.simulator.branching import RunRecipe
from onethrone.harness.simulator.guided import search as guided
from onethrone.harness.simulator.simulated_run import SimulatedRun, SimulatorSettings
from onethrone.harness.simulator.worker import make_processes
from onethrone.nemesis.schedule import Schedule

BATCH = 8
"""Seeds of a batch: enough work that handing it out costs little (one seed takes 0.03 s, compiled)."""
BATCHES_WAITING = 2
"""Beside the one that a worker is at, so that it never waits for us."""
SLICE_S = 2.0
"""Seconds that a worker spends on a guided search before it sends it back."""
TRIES = 3
"""Maximum number of times that a seed, run alone, may kill its worker before it is abandoned."""
LISTED_MAX = 100
"""Failing seeds that are named; the rest is counted."""

CONNECT_S = 20
"""For the scheduler of a cluster to answer."""
SILENCE_S = 20.0
"""Seconds without a result before we check that the cluster is still there."""

CANARY = "forgets-epoch"
CANARY_FIRST, CANARY_EVERY = 3, 200
"""The canary runs on the first seeds of a sweep, and then at this interval."""


class SweepSpec(NamedTuple):
    """What is the same for all runs of a sweep."""

    servers: int = 5
    schedule: Schedule | None = None
    bug: str = ""
    settings: SimulatorSettings = SimulatorSettings()
    guided: bool = False

    def recipe(self, seed: int) -> RunRecipe:
        return RunRecipe(seed, self.servers, self.schedule, self.bug, self.settings)

    def runs(self, seed: int) -> Iterator[tuple[RunRecipe, SimulatedRun]]:
        """The one run of a seed, or those of its guided search."""
        recipe = self.recipe(seed)
        yield from guided.runs(recipe) if self.guided else [(recipe, recipe.run())]


class SeedResult(NamedTuple):
    """How the run of one seed ended."""

    seed: int
    valid: Valid
    broken: tuple[str, ...]
    """Promises."""
    summary: str
    seconds: float
    """Simulated."""
    messages: int
    failures: tuple[str, ...]
    """Cores that raised, disks that did not load, or the simulator's own failure."""
    runs: int = 1
    recipe: RunRecipe | None = None
    """Of the run that decided a guided search which is not valid."""
    codes: tuple[str, ...] = ()
    """Of its violations, each once."""
    longest: LongestTimes = LongestTimes()


class PausedSearch(NamedTuple):
    """A guided search between two slices: how it would end now, and its pickled state, which only workers read."""

    so_far: SeedResult
    state: bytes


class Batch(NamedTuple):
    """Seeds to be run, and how often a worker has died of them so far."""

    spec: SweepSpec
    seeds: tuple[int, ...]
    canary: bool = False
    deaths: int = 0
    paused: PausedSearch | None = None
    """Of the one seed of a guided batch, if its search has begun."""


class BatchResult(NamedTuple):
    ended: tuple[SeedResult, ...]
    reached: dict[str, int]
    took_s: float
    paused: PausedSearch | None = None


def run_batch(batch: Batch) -> BatchResult:
    """Runs the seeds, one after the other: this is what travels to a worker."""
    began = time.process_time()
    reached: Counter[str] = Counter()
    ended, paused = [], None
    for seed in batch.seeds:
        try:
            outcome = _run_seed(batch, seed, reached)
            if isinstance(outcome, PausedSearch):
                paused = outcome
            else:
                ended.append(outcome)
        except Exception:  # noqa: BLE001 - a defect of the simulator must name its seed, and lose no other
            text = traceback.format_exc()
            ended.append(SeedResult(seed, "unknown", (), "the simulator failed: " + text, 0.0, 0, (text,)))
    return BatchResult(tuple(ended), dict(reached), time.process_time() - began, paused)


def classify(run: SimulatedRun) -> tuple[Valid, str]:
    """What a sweep makes of a run, and why, unless it is valid."""
    if run.valid is not True:
        return run.valid, run.verdict.summary
    if run.failures:
        return "unknown", "every promise was kept, but a server failed by itself"
    return True, ""


def _run_seed(batch: Batch, seed: int, reached: Counter[str]) -> SeedResult | PausedSearch:
    """The seed ends with its first invalid run; otherwise as its first unknown one, if there is one."""
    spec, until = batch.spec, time.monotonic() + SLICE_S
    worst = SeedResult(seed, True, (), "", 0.0, 0, (), runs=0)
    if batch.paused is not None:
        worst, runs = batch.paused.so_far, pickle.loads(batch.paused.state)
    else:
        runs = guided.GuidedSearch(spec.recipe(seed)) if spec.guided else spec.runs(seed)
    for recipe, run in runs:
        reached.update(run.reached)
        worst = worst._replace(
            runs=worst.runs + 1,
            seconds=worst.seconds + run.seconds,
            messages=worst.messages + run.messages,
            longest=worst.longest | run.verdict.longest,
        )
        valid, why = classify(run)
        if combine((worst.valid, valid)) != worst.valid:
            worst = worst._replace(valid=valid, broken=tuple(run.broken), summary=why, failures=tuple(run.failures[:3]))
            codes = tuple(dict.fromkeys(violation.code for violation in run.verdict.violations))
            worst = worst._replace(recipe=recipe if spec.guided else None, codes=codes)
        if valid is False:
            break
        if spec.guided and time.monotonic() >= until:
            return PausedSearch(worst, pickle.dumps(runs))
    return worst


@dataclass
class SweepTally:
    """What a sweep has seen so far."""

    counts: Counter[Valid] = field(default_factory=Counter)
    failing: list[SeedResult] = field(default_factory=list)
    """The first of those that were not valid."""
    broken: Counter[str] = field(default_factory=Counter)
    """Promise to the number of runs that broke it."""
    codes: Counter[str] = field(default_factory=Counter)
    """Code to the number of runs with such a violation."""
    reached: Counter[str] = field(default_factory=Counter)
    simulations: int = 0
    """Runs of all seeds; a guided search has many."""
    searching: list[SeedResult] = field(default_factory=list)
    """How the guided searches that are under way would end now.  No other field counts them yet."""
    seconds: float = 0.0
    messages: int = 0
    longest: LongestTimes = field(default_factory=LongestTimes)
    core_s: float = 0.0
    """What the workers took of their cores' time."""
    wall_s: float = 0.0
    canary_runs: int = 0
    canary_found: int = 0
    deaths: int = 0
    """Workers that died."""
    troubles: list[str] = field(default_factory=list)
    """Why the verdict is at best unknown, beside what the runs say."""

    @property
    def runs(self) -> int:
        return sum(self.counts.values())

    @property
    def valid(self) -> Valid:
        verdict = combine(self.counts)
        if verdict is not False and (self.troubles or not self.runs):
            return "unknown"
        return verdict

    def add(self, batch: Batch, done: BatchResult) -> None:
        self.core_s += done.took_s
        if batch.canary:
            self.canary_runs += len(done.ended)
            self.canary_found += sum(ended.valid is False for ended in done.ended)
            return
        self.reached.update(done.reached)
        for ended in done.ended:
            self.counts[ended.valid] += 1
            self.simulations += ended.runs
            self.seconds += ended.seconds
            self.messages += ended.messages
            self.longest |= ended.longest
            self.broken.update(ended.broken)
            self.codes.update(ended.codes)
            if ended.valid is not True:
                self.failing.append(ended)
        if len(self.failing) > LISTED_MAX:
            # Those that broke a promise first; results come in any order, and the lowest seeds are named.
            self.failing.sort(key=lambda ended: (ended.valid is not False, ended.seed))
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
        """`scheduler`: the address of a Dask scheduler, in place of `jobs` processes; `watch` is told of progress."""
        self.tally = SweepTally()
        self._spec = spec
        self._seeds = iter(seeds)
        self._workers = max(1, jobs)
        self._until_s = until_s
        self._scheduler = scheduler
        self._watch = watch
        self._again: deque[Batch] = deque()
        self._paused: deque[Batch] = deque()
        self._under_way: dict[Future[BatchResult], Batch] = {}
        self._fresh = self._batches()

    def run(self) -> SweepTally:
        tally = self.tally
        began = heard = time.monotonic()
        pool = make_pool(self._workers, self._scheduler)
        try:
            with signals.handled((signal.SIGTERM, signal.SIGHUP), signals.interrupt):
                while True:
                    time_is_up = time.monotonic() - began >= self._until_s
                    if not self._hand_out(pool.executor, time_is_up) and not self._under_way:
                        break
                    done, _ = wait(self._under_way, timeout=0.5, return_when=FIRST_COMPLETED)
                    broken = False
                    for future in done:
                        broken |= self._take(future, self._under_way.pop(future))
                    if broken:
                        pool = self._replace(pool)
                    if done:
                        heard = time.monotonic()
                    elif time.monotonic() - heard > SILENCE_S:
                        pool.check()
                        heard = time.monotonic()
                    tally.wall_s = time.monotonic() - began
                    tally.searching = [so_far for batch, so_far in self._unfinished() if not batch.canary]
                    self._watch(tally)
        except KeyboardInterrupt:
            tally.troubles.append("it was interrupted")
            pool.abandon()
        except ClusterGone as error:
            tally.troubles.append(f"the cluster is gone: {error}")
        finally:
            pool.close()
            tally.wall_s = time.monotonic() - began
        for batch, so_far in self._unfinished():
            tally.add(batch, BatchResult((so_far,), {}, 0.0))
        tally.searching = []
        if tally.runs and not self._spec.bug and not tally.canary_found:
            runs = plural(tally.canary_runs, "run")
            tally.troubles.append(
                f"the canary {CANARY!r}, a planted bug, was not found in {runs}: the harness is blind"
            )
        return tally

    # ---- batches ---------------------------------------------------------------------------------------------------

    def _batches(self) -> Iterator[Batch]:
        """The sweep's seeds as they are handed out, with the canary's among them."""
        canary = SweepSpec(min(self._spec.servers, 5), bug=CANARY, guided=self._spec.guided)
        size = 1 if self._spec.guided else BATCH
        for number in itertools.count():
            seeds = tuple(itertools.islice(self._seeds, size if number >= self._workers else 1))
            if not seeds:
                return
            if not self._spec.bug and (number < CANARY_FIRST or number % (CANARY_EVERY // BATCH) == 0):
                yield Batch(canary, seeds[:1], canary=True)
            yield Batch(self._spec, seeds)

    def _unfinished(self) -> list[tuple[Batch, SeedResult]]:
        """The guided searches that have begun, and how each would end now."""
        batches = (*self._paused, *self._again, *self._under_way.values())
        return [(batch, batch.paused.so_far) for batch in batches if batch.paused is not None]

    def _hand_out(self, executor: Executor, time_is_up: bool) -> bool:
        """Keep the workers busy; False when there is nothing left to hand out."""
        waiting = 0 if self._spec.guided else BATCHES_WAITING  # a search takes seconds, and would outlast `until_s`
        while True:
            suspect = bool(self._again) and self._again[0].deaths >= 2
            if len(self._under_way) >= (1 if suspect or self._alone() else self._workers * (1 + waiting)):
                return True
            if self._again:
                batch = self._again.popleft()
            elif self._paused and not time_is_up:
                batch = self._paused.popleft()
            else:
                fresh = None if time_is_up else next(self._fresh, None)
                if fresh is None:
                    return False
                batch = fresh
            try:
                self._under_way[executor.submit(run_batch, batch)] = batch
            except BrokenProcessPool:
                failed: Future[BatchResult] = Future()
                failed.set_exception(BrokenProcessPool("a worker died"))
                self._under_way[failed] = batch
                return True

    def _alone(self) -> bool:
        """A batch that may kill its worker is under way, and nothing beside it may be blamed."""
        return any(batch.deaths >= 2 for batch in self._under_way.values())

    def _take(self, future: Future[BatchResult], batch: Batch) -> bool:
        """Count what came back.  True when the worker died instead."""
        try:
            done = future.result()
        except (BrokenProcessPool, CancelledError) as _:
            self._died(batch)
            return True
        except Exception as error:
            if type(error).__name__ not in ("KilledWorker", "FutureCancelledError", "CommClosedError"):
                raise
            self._died(batch)  # Dask tried the batch on several workers, and each died
            return False
        self.tally.add(batch, done)
        if done.paused is not None:
            self._paused.append(batch._replace(deaths=0, paused=done.paused))
        return False

    def _died(self, batch: Batch) -> None:
        self.tally.deaths += 1
        batch = batch._replace(deaths=batch.deaths + 1)
        middle = len(batch.seeds) // 2
        if batch.deaths > 2 and middle:
            self._again.extend(batch._replace(seeds=part) for part in (batch.seeds[:middle], batch.seeds[middle:]))
        elif batch.deaths > 2 + TRIES:
            text = f"its worker died {TRIES} times"
            self.tally.add(
                batch, BatchResult((SeedResult(batch.seeds[0], "unknown", (), text, 0.0, 0, (text,)),), {}, 0.0)
            )
        else:
            self._again.append(batch)

    def _replace(self, pool: Pool) -> Pool:
        """A pool in which a process died is of no use any more: all that was under way is handed out again."""
        for future, batch in list(self._under_way.items()):
            del self._under_way[future]
            if future.done() and not future.cancelled() and future.exception() is None:
                self._take(future, batch)
            else:
                self._died(batch)
        pool.close()
        return make_pool(self._workers, self._scheduler)


# ---- executors -------------------------------------------------------------------------------------------------------


class ClusterGone(Exception):
    """The cluster cannot be reached, or has no worker: nothing more will come of it."""


class Pool(NamedTuple):
    """`check` raises ClusterGone when nothing can come back any more; `abandon` ends what is under way at once."""

    executor: Executor
    close: Callable[[], None]
    check: Callable[[], object]
    abandon: Callable[[], None] = lambda: None


def make_pool(jobs: int, scheduler: str = "") -> Pool:
    """Processes of this machine, or the workers of a Dask cluster (ClusterGone: there is none there)."""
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
    """How many tasks a Dask cluster runs at once.  Raises ClusterGone, and ImportError: Dask is not installed."""
    client = connect(scheduler)
    try:
        return _check(client)
    finally:
        client.close()


def _check(client: Any) -> int:
    try:
        threads = int(sum(client.nthreads().values()))
    except (OSError, RuntimeError, TimeoutError) as error:
        raise ClusterGone(f"its scheduler does not answer: {error}") from None
    if not threads:
        raise ClusterGone("it has no worker")
    return threads


def connect(scheduler: str) -> Any:
    """A Dask client.  Raises ClusterGone, and ImportError: Dask is not installed."""
    from distributed import Client

    try:
        return Client(scheduler, timeout=CONNECT_S)  # type: ignore[no-untyped-call]
    except (OSError, ValueError, TimeoutError) as error:
        raise ClusterGone(str(error)) from None


# ---- figures ---------------------------------------------------------------------------------------------------------


def wilson(hits: int, of: int, z: float = 1.96) -> tuple[float, float]:
    """Wilson's interval of a share, at 95 % (Wilson, 1927): it stays within 0..1, also for few runs."""
    if not of:
        return 0.0, 1.0
    share = hits / of
    middle = share + z * z / (2 * of)
    half = z * math.sqrt(share * (1 - share) / of + z * z / (4 * of * of))
    scale = 1 + z * z / of
    return max(0.0, (middle - half) / scale), min(1.0, (middle + half) / scale)
