"""How fast two checkouts check the same history: `python tools/check_side_by_side.py BEFORE AFTER HISTORY [ROUNDS]`.

The two run at the same time on one core, so that a change in the machine's speed hits both alike.  Runs that take turns
differed by up to 40 % on a shared machine; these differ by about 1 %.  `tests.benchmarks.night.write` makes histories.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
from pathlib import Path

CHILD = """
import os, sys, time
os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
start = time.process_time()
if os.path.isdir("onethrone/checker"):
    from onethrone.checker.verdict import check
else:  # version 0.2
    from checker.verdict import check
check(sys.argv[1])
print(time.process_time() - start)
"""
DEADLINE_S = 3600


def ratio(before: str, after: str, history: Path) -> float:
    """The processor time of `after` against that of `before`, with their imports."""
    command = [sys.executable, "-c", CHILD, str(history.resolve())]
    children = [subprocess.Popen(command, cwd=root, stdout=subprocess.PIPE) for root in (before, after)]
    before_s, after_s = (child.communicate(timeout=DEADLINE_S)[0] for child in children)
    if not (before_s and after_s):
        sys.exit(f"{history} was not checked: see above")
    return float(after_s) / float(before_s)


def main(before: str, after: str, history: str, rounds: str = "5") -> None:
    for root in (before, after):
        if not Path(root, "checker").is_dir():
            sys.exit(f"{root} is not a checkout of Onethrone")
    ratios = sorted(ratio(before, after, Path(history)) for _ in range(int(rounds)))
    print(
        f"{after} takes {statistics.median(ratios):.3f} of the time of {before} ({ratios[0]:.3f} to {ratios[-1]:.3f})"
    )


if __name__ == "__main__":
    if not 4 <= len(sys.argv) <= 5:
        sys.exit(__doc__)
    main(*sys.argv[1:])
