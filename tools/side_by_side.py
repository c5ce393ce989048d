"""How fast two checkouts simulate the same faults: `python tools/side_by_side.py BEFORE AFTER [SEEDS [ROUNDS]]`.

Each checkout has one process, and the two take turns with every seed, since a machine's speed changes within minutes.
All rounds count: the fastest alone would leave out the collection of garbage.  The schedules are those that BEFORE
draws: a newer version may draw more faults, and so simulate more.  A checkout with a `.venv` runs in that.

    git worktree add /tmp/before e326dce && make -C /tmp/before compiled
    make compiled && .venv/bin/python tools/side_by_side.py /tmp/before .
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

CHILD = """
import gc, sys, time
from pathlib import Path

folder, draws = Path(sys.argv[1]), sys.argv[2] == "draws"
if not Path("harness", "simulator").is_dir():
    sys.exit(f"{Path.cwd()} is no checkout of Onethrone")
try:
    from onethrone.harness.simulator import compiled
except ImportError:  # version 0.1
    from onethrone.harness import compiled
if not compiled.use():
    sys.exit("there are no compiled modules, or not of these sources: run `make compiled` there")
import msgspec
from onethrone.harness.simulator import worker
from onethrone.harness.simulator.run import simulate
from onethrone.nemesis.schedule import load

gc.collect()
gc.freeze()
for module in (worker, compiled):  # as its own workers do
    if hasattr(module, "GARBAGE_MAX"):
        gc.set_threshold(module.GARBAGE_MAX, 20, 100)
if draws:  # all at once: a seed that was just run is faster the second time
    for seed in range(int(sys.argv[3])):
        (folder / f"{seed}.json").write_bytes(msgspec.json.encode(simulate(seed).schedule))
for line in sys.stdin:
    seed = int(line)
    schedule = load(folder / f"{seed}.json")
    start = time.process_time()
    run = simulate(seed, schedule=schedule)
    print(time.process_time() - start, run.seconds, run.steps, flush=True)
"""


def simulated(process: subprocess.Popen[str], seed: int) -> tuple[float, ...]:
    """Seconds of a core, simulated seconds, and steps of servers."""
    assert process.stdin is not None
    assert process.stdout is not None
    with contextlib.suppress(BrokenPipeError):  # it has ended, with a reason
        process.stdin.write(f"{seed}\n")
        process.stdin.flush()
    figures = process.stdout.readline().split()
    if not figures:
        sys.exit(f"seed {seed} was not simulated: see above")
    return tuple(map(float, figures))


def python_of(root: str) -> str:
    python = Path(root).resolve() / ".venv" / "bin" / "python"
    return str(python) if python.exists() else sys.executable


def main(before: str, after: str, seeds: int = 40, rounds: int = 5) -> None:
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # two cores of a virtual machine may differ by a tenth
    totals = {root: [0.0, 0.0, 0.0] for root in (before, after)}
    with tempfile.TemporaryDirectory() as folder:
        processes = {
            root: subprocess.Popen(
                [python_of(root), "-c", CHILD, folder, "draws" if root == before else "reads", str(seeds)],
                cwd=Path(root).resolve(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            )
            for root in totals
        }  # fmt: skip
        for seed in [*range(seeds)] * rounds:
            for root, process in processes.items():
                totals[root] = [
                    total + figure for total, figure in zip(totals[root], simulated(process, seed), strict=True)
                ]
        for process in processes.values():
            process.communicate(timeout=60)
    for root, (core_s, seconds, steps) in totals.items():
        print(f"{root}: {seconds / core_s:,.0f} simulated seconds a second, {1e6 * core_s / steps:.1f} us a step")
    print(f"{after} takes {totals[after][0] / totals[before][0]:.2f} of the time of {before}")


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2], *map(int, sys.argv[3:]))
