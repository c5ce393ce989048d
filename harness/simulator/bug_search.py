"""Searches for planted bugs, to show that the harness can find them, and how fast."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import Executor
from typing import Any, NamedTuple

from onethrone.checker.model.results import Valid
from onethrone.checker.text.plural import plural
from onethrone.harness.simulator.sweep import SweepSpec, make_pool
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.printing import Row
from onethrone.harness.util.terminal.progress import working
from onethrone.node import bugs

BUDGET_S, RARE_BUDGET_S = 60.0, 600.0
"""CPU seconds within which an ordinary bug, and a rare one, must be found."""
SIZES = (5, 3)
"""Cluster sizes to alternate between. Three servers lose their quorum sooner; five allow a larger minority."""


class BugSearch(NamedTuple):
    """The result of the search for one bug."""

    bug: str
    guarantee: str
    """The guarantee that the bug is known to violate."""
    seed: int | None
    """The first seed that violated the guarantee, or None if the bug was not found."""
    runs: int
    servers: int
    """The cluster size of the last run."""
    took_s: float
    """CPU seconds."""
    violated: tuple[str, ...]
    """All guarantees that any run of the search violated."""

    @property
    def description(self) -> str:
        """The seed and cluster size that revealed the bug, with the runs and time that it took."""
        effort = f"{plural(self.runs, 'run')}, {self.took_s:.2f} s"
        return f"seed {self.seed} with {self.servers} servers ({effort})"


class BugSearchResults(NamedTuple):
    """The searches for all planted bugs."""

    searches: tuple[BugSearch, ...]

    @property
    def missed(self) -> list[BugSearch]:
        """The searches that did not find their bug."""
        return [search for search in self.searches if search.seed is None]

    @property
    def valid(self) -> Valid:
        """True if every bug was found. Otherwise "unknown", since real bugs could be missed too."""
        return "unknown" if self.missed or not self.searches else True

    @property
    def headline(self) -> str:
        """The verdict and the number of bugs found, in one sentence."""
        word = "PASSED" if self.valid is True else "INCONCLUSIVE"
        bugs_found = len(self.searches) - len(self.missed)
        return f"{word}: found {bugs_found} of {plural(len(self.searches), 'planted bug')}."

    def rows(self, verbose: bool) -> list[Row]:
        """Returns the rows of the terminal summary. Unless `verbose`, only the slowest find is listed."""
        hits = sorted((search for search in self.searches if search.seed is not None), key=lambda hit: -hit.took_s)
        lines = [f"{search.bug} violates {search.guarantee}: {search.description}" for search in hits]
        return [
            ("Not found", [f"{search.bug}, in {plural(search.runs, 'run')}" for search in self.missed]),
            ("Found", lines) if verbose else ("Slowest", lines[:1]),
            ("Tested", plural(sum(search.runs for search in self.searches), "run")),
        ]

    def to_json(self) -> dict[str, Any]:
        """Returns the verdict and each bug's search result as a JSON-compatible dictionary."""
        return {
            "valid": self.valid,
            "bugs": {s.bug: {k: v for k, v in s._asdict().items() if k != "bug"} for s in self.searches},
        }


def budget_of(spec: SweepSpec) -> float:
    """Returns the CPU seconds after which the search for the bug of `spec` gives up."""
    return RARE_BUDGET_S if bugs.info(spec.bug).rare else BUDGET_S


def find_bug(
    spec: SweepSpec, seeds: Iterable[int], sizes: Sequence[int] = SIZES, budget_s: float | None = None
) -> BugSearch:
    """Runs seeds until the planted bug of `spec` violates its guarantee, or `budget_s` CPU seconds are spent.

    The cluster size alternates between `sizes`, depending on the seed.
    """
    bug = bugs.info(spec.bug)
    if budget_s is None:
        budget_s = budget_of(spec)
    started = time.process_time()
    runs, servers, failing_seed = 0, 0, None
    violated: dict[str, None] = {}
    for seed in seeds:
        if time.process_time() - started >= budget_s:
            break
        runs, servers = runs + 1, sizes[seed % len(sizes)]
        run = spec._replace(servers=servers).recipe(seed).run()
        violated |= dict.fromkeys(run.violated)
        if bug.guarantee in run.violated:
            failing_seed = seed
            break
    took_s = time.process_time() - started
    return BugSearch(bug.name, bug.guarantee, failing_seed, runs, servers, took_s, tuple(violated))


def find_all_bugs(
    spec: SweepSpec,
    seeds: Iterable[int],
    jobs: int,
    log: Callable[[str], None],
    sizes: Sequence[int] = SIZES,
) -> BugSearchResults:
    """Search for every planted bug that is not rare, on `jobs` processes."""
    specs = [spec._replace(bug=name) for name in bugs.names() if not bugs.info(name).rare]
    budgets_s = {spec.bug: budget_of(spec) for spec in specs}
    with _workers(jobs) as executor, working(f"{plural(len(specs), 'bug')} to go") as work:
        futures = [executor.submit(find_bug, spec, seeds, sizes) for spec in specs]
        work.limit(_longest_s(budgets_s.values(), jobs))
        for future in signals.completed(futures):
            result = future.result()
            del budgets_s[result.bug]
            work.describe(f"{plural(len(budgets_s), 'bug')} to go")
            work.limit(_longest_s(budgets_s.values(), jobs))
            log(f"{result.bug}: " + (result.description if result.seed is not None else "not found"))
        return BugSearchResults(tuple(future.result() for future in futures))


def _longest_s(budgets_s: Collection[float], jobs: int) -> float:
    """Returns an upper bound on the seconds that `jobs` processes need for searches with these budgets."""
    longest_s = max(budgets_s, default=0.0)
    return longest_s + (sum(budgets_s) - longest_s) / jobs


@contextlib.contextmanager
def _workers(jobs: int) -> Iterator[Executor]:
    """Provides an executor with `jobs` processes, which are killed immediately on Ctrl-C."""
    pool = make_pool(jobs)
    try:
        yield pool.executor
    except KeyboardInterrupt:
        pool.abandon()  # otherwise a worker may keep searching for up to a minute
        raise
    finally:
        pool.close()
