"""`python -m tests.seeds`: exits with 1 if anything is wrong."""

from __future__ import annotations

import argparse
import shutil
import sys
from concurrent.futures import FIRST_COMPLETED, Future, wait
from itertools import count
from pathlib import Path

from onethrone.harness.simulator.guided.search import RUNS
from onethrone.harness.simulator.worker import make_processes
from tests.seeds import BUGS, Outcome, check_bug, check_search


def main() -> int:
    parser = argparse.ArgumentParser(description="Check failing seeds of planted bugs, and guided runs.")
    parser.add_argument("--failing", type=int, default=20, help="failing seeds of each bug")
    parser.add_argument("--followed", type=int, default=2, help="how many of them are reported, replayed and shrunk")
    parser.add_argument("--guided", type=int, default=20_000, help="guided runs of the correct server")
    parser.add_argument("--first-seed", type=int, default=0, help="of the guided searches")
    parser.add_argument("--processes", type=int, default=1)
    parser.add_argument("--keep", type=Path, default=Path("build/seeds"), help="for the runs with a problem")
    options = parser.parse_args()
    for old in (folder for name in (*BUGS, "guided") for folder in options.keep.glob(f"{name}-*")):
        shutil.rmtree(old)

    problems, seeds = 0, count(options.first_seed)
    with make_processes(options.processes) as pool:
        tasks: dict[Future[Outcome], tuple[str, int]] = {}
        """The name of each, and the guided runs that it was asked for."""

        def search(runs: int) -> None:
            seed = next(seeds)
            tasks[pool.submit(check_search, seed, runs, options.keep)] = (f"guided search {seed}", runs)

        for first_run in range(0, options.guided, RUNS):
            search(min(RUNS, options.guided - first_run))
        for bug in BUGS if options.failing else ():
            tasks[pool.submit(check_bug, bug, options.failing, options.followed, options.keep)] = (bug, 0)
        while tasks:
            for future in wait(tasks, return_when=FIRST_COMPLETED).done:
                (name, runs), outcome = tasks.pop(future), future.result()
                counts = ", ".join(f"{key} {number}" for key, number in sorted(outcome.counts.items()))
                print(f"{name}: {counts}", *outcome.problems, sep="\n  ", flush=True)
                problems += len(outcome.problems)
                if outcome.counts["runs"] < runs:  # a search leaves out the runs in which no fault happened
                    search(runs - outcome.counts["runs"])
    print(f"problems: {problems}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
