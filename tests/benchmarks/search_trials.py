"""Guided search against random seeds: `python -m tests.benchmarks.search_trials [PROCESSES]` runs the trials.

Each trial searches for one bug on one core until it finds it, or for `CENSORED_S` seconds of processor time.  Its line
is added to `FILE` at once, and trials that are there are not run again: stop it at any time, and start it again later.
After a change to the search or the core, empty the file.
Trials run round by round, so the arms of a bug meet the same machine, and a part of the results is a fair sample.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial

import msgspec

from onethrone.harness.common import signals
from onethrone.harness.simulator import compiled
from onethrone.harness.simulator.worker import make_processes
from tests.benchmarks import trial_file
from tests.benchmarks.trial_file import CENSORED_S, FILE, GUIDED, RANDOM, SearchTrial

ABLATIONS = {"never going back": {"returns": 0.0}, "no new seeds": {"reseeds": 0.0}, "no rarity": {"rarity": 0.0}}
ABLATED = ("current-epoch-before-history", "lower-epoch-accepted", "newleader-acked-before-logging")
EASY_TRIALS, HARD_TRIALS, ABLATION_TRIALS = 10, 30, 10
FIRST_SEED, SEEDS_A_TRIAL = 1_000_000, 100_000
"""The search was tuned on seeds below 1,000."""


def planned() -> Iterator[tuple[str, str, int]]:
    """Bug, arm and number of every trial."""
    from onethrone.node import bugs  # here, so that a worker has chosen the compiled modules by then

    for turn in range(HARD_TRIALS):
        yield from ((bug, arm, turn) for bug in bugs.names() if bugs.info(bug).rare for arm in (RANDOM, GUIDED))
        number, odd = divmod(turn, 2)
        if odd and number < ABLATION_TRIALS:
            yield from ((bug, arm, number) for bug in ABLATED for arm in ABLATIONS)
        elif not odd and number < EASY_TRIALS:
            easy = [bug for bug in bugs.names() if not bugs.info(bug).rare]
            yield from ((bug, arm, number) for bug in easy for arm in (RANDOM, GUIDED))


def run_trial(bug: str, arm: str, number: int) -> SearchTrial:
    import networkx  # noqa: F401 - the first partition would import it, on the time of some trial

    from onethrone.harness.simulator import coverage_points
    from onethrone.harness.simulator.bug_search import find_bug
    from onethrone.harness.simulator.guided import search
    from onethrone.harness.simulator.sweep import SweepSpec

    assert compiled.in_use(), "run `make compiled` first"
    coverage_points.all_points()  # it reads the sources, once
    first, usual = FIRST_SEED + number * SEEDS_A_TRIAL, search.runs
    search.runs = partial(usual, options=search.SearchOptions(**ABLATIONS.get(arm, {})))
    try:
        found = find_bug(
            SweepSpec(bug=bug, guided=arm != RANDOM), range(first, first + SEEDS_A_TRIAL), budget_s=CENSORED_S
        )
    finally:
        search.runs = usual
    in_time, today = found.recipe is not None and found.took_s <= CENSORED_S, datetime.now(UTC).date().isoformat()
    return SearchTrial(bug, arm, number, in_time, round(found.took_s, 3), found.runs, today)


def main(processes: int) -> None:
    FILE.touch()
    done = {(one.bug, one.arm, one.number) for arm in trial_file.read(FILE).values() for one in arm}
    pool = make_processes(processes)
    try:
        futures = [pool.submit(run_trial, *trial) for trial in planned() if trial not in done]
        for count, future in enumerate(signals.completed(futures), 1):
            with FILE.open("ab") as file:
                file.write(msgspec.json.encode(future.result()) + b"\n")
            print(f"{count} of {len(futures)}: {future.result()}", flush=True)
    finally:
        pool.shutdown(cancel_futures=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else len(os.sched_getaffinity(0)))
