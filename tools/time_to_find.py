"""Measure how much simulated time seeds need to find planted bugs: `python tools/time_to_find.py COPY [BUG ...]`.

COPY is a checkout of version 0.2 or later.  Without names, the bugs are ten of those that are not rare: every fourth,
in the order of their names.  A trial runs seeds, with five servers and three in turn, until one breaks the bug's
promise.  Its cost is the simulated time of all those runs, so it is the same on every machine and under any load.

    git worktree add ../before da7cbdc
    .venv/bin/python tools/time_to_find.py ../before
    .venv/bin/python tools/time_to_find.py .
"""

from __future__ import annotations

import argparse
import math
import statistics
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

FIRST_SEED, SEEDS_A_TRIAL = 1_000_000, 100_000
"""The same seeds as in the trials of `make search`."""
TRIAL_MAX_S = 30_000.0
"""Simulated seconds after which a trial is given up."""


def time_to_find(simulate: Any, bug: str, promise: str, trial: int) -> float:
    """The simulated seconds until a run breaks the promise; infinite if the trial is given up."""
    seed, total_s = FIRST_SEED + trial * SEEDS_A_TRIAL, 0.0
    while total_s < TRIAL_MAX_S:
        run = simulate(seed, servers=(5, 3)[seed % 2], bug=bug)
        seed, total_s = seed + 1, total_s + run.seconds
        if promise in run.broken:
            return total_s
    return math.inf


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("copy", type=Path)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help="all: every bug that is not rare")
    parser.add_argument("--trials", type=int, default=5)
    options = parser.parse_args()
    sys.path.insert(0, str(options.copy.absolute()))
    prefix = "onethrone." if (options.copy / "onethrone" / "harness").is_dir() else ""  # 0.2 has packages at the top
    import_module(prefix + "harness.simulator.compiled").use()
    simulate, bugs = import_module(prefix + "harness.simulator.run").simulate, import_module(prefix + "node.bugs")
    info = bugs.info if prefix else bugs.about
    common = [name for name in bugs.names() if not info(name).rare]
    print(f"{'bug':28} {'median':>7} {'mean':>7}  simulated seconds of each trial")
    for bug in common if options.bugs == ["all"] else options.bugs or common[::4][:10]:
        times_s = [time_to_find(simulate, bug, info(bug).promise, trial) for trial in range(options.trials)]
        each = " ".join(f"{time_s:.0f}" for time_s in times_s)
        print(f"{bug:28} {statistics.median(times_s):7.0f} {statistics.mean(times_s):7.0f}  {each}", flush=True)


if __name__ == "__main__":
    main()
