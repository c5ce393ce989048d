"""`python -m tests.seeds`: exits with 1 if anything is wrong."""

from __future__ import annotations

import argparse
import shutil
import sys
from pathlib import Path

from onethrone.harness.simulator.worker import make_processes
from tests.seeds import BUGS, check_bug


def main() -> int:
    parser = argparse.ArgumentParser(description="Check failing seeds of planted bugs.")
    parser.add_argument("--failing", type=int, default=20, help="failing seeds of each bug")
    parser.add_argument("--followed", type=int, default=2, help="how many of them are reported, replayed and shrunk")
    parser.add_argument("--processes", type=int, default=1)
    parser.add_argument("--keep", type=Path, default=Path("build/seeds"), help="for the runs with a problem")
    options = parser.parse_args()
    for old in (folder for name in BUGS for folder in options.keep.glob(f"{name}-*")):
        shutil.rmtree(old)

    problems = 0
    with make_processes(options.processes) as pool:
        tasks = {bug: pool.submit(check_bug, bug, options.failing, options.followed, options.keep) for bug in BUGS}
        for bug, task in tasks.items():
            outcome = task.result()
            counts = ", ".join(f"{key} {number}" for key, number in sorted(outcome.counts.items()))
            print(f"{bug}: {counts}", *outcome.problems, sep="\n  ", flush=True)
            problems += len(outcome.problems)
    print(f"problems: {problems}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
