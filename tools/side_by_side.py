"""Compare how fast two copies of Onethrone simulate: `python tools/side_by_side.py BEFORE AFTER [SEEDS [ROUNDS]]`.

A copy is a checkout of version 0.2 or later, or the site-packages folder of an installation.  Both must be compiled.
Each gets one process, and the two alternate with every seed on one core, because a machine's speed drifts within
minutes.  The measure is CPU time over all rounds: the fastest round alone would leave out garbage collection.  Both
simulate the schedules that BEFORE generates, since a newer version may generate more faults.

    git worktree add /tmp/before da7cbdc && make -C /tmp/before compiled
    make compiled && .venv/bin/python tools/side_by_side.py /tmp/before .
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

CHILD = """
import os, sys, time
from importlib import import_module
from pathlib import Path

os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})  # two cores of a virtual machine may differ by a tenth
folder, seeds_to_generate = Path(sys.argv[1]), int(sys.argv[2])
prefix = "onethrone." if Path("onethrone", "harness").is_dir() else ""  # 0.2 has its packages at the top
compiled = import_module(prefix + "harness.simulator.compiled")
if not Path(compiled.__file__).is_relative_to(Path.cwd()):
    sys.exit(f"{Path.cwd()} is not a copy of Onethrone")
if not compiled.use():
    sys.exit(f"{Path.cwd()} is not compiled: run `make compiled` or `onethrone compile` for it")
simulate = import_module(prefix + "harness.simulator.run").simulate
load = import_module(prefix + "nemesis.schedule").load
import msgspec

simulate(0)  # some modules are imported by the first run
compiled.collect_seldom()
for seed in range(seeds_to_generate):  # all at once: a seed that has just run is faster the second time
    (folder / f"{seed}.json").write_bytes(msgspec.json.encode(simulate(seed).schedule))
for line in sys.stdin:
    seed = int(line)
    schedule = load(folder / f"{seed}.json")
    started_at = time.process_time()
    run = simulate(seed, schedule=schedule)
    print(time.process_time() - started_at, run.seconds, run.steps, flush=True)
"""


class Cost(NamedTuple):
    cpu_s: float
    simulated_s: float
    steps: float


def compare(before: Path, after: Path, seeds: int = 40, rounds: int = 5) -> float:
    """Print the speed of both copies, and return that of `after` as a share of that of `before`."""
    with tempfile.TemporaryDirectory() as folder, _start(before, folder, seeds) as old, _start(after, folder, 0) as new:
        pairs = [(_simulate(old, seed), _simulate(new, seed)) for seed in [*range(seeds)] * rounds]
    totals = [Cost(*map(sum, zip(*costs, strict=True))) for costs in zip(*pairs, strict=True)]
    for root, total in zip((before, after), totals, strict=True):
        speed, step_us = total.simulated_s / total.cpu_s, 1e6 * total.cpu_s / total.steps
        print(f"{root}: {speed:,.0f} simulated seconds a second, {step_us:.1f} us a step")
    ratio = totals[0].cpu_s / totals[1].cpu_s
    print(f"{after} has {ratio:.2f} of the speed of {before}")
    return ratio


def _start(root: Path, folder: str, seeds_to_generate: int) -> subprocess.Popen[str]:
    """A checkout with a `.venv` runs in that."""
    own_python = root.absolute() / ".venv" / "bin" / "python"
    command = [str(own_python) if own_python.exists() else sys.executable, "-c", CHILD, folder, str(seeds_to_generate)]
    return subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def _simulate(process: subprocess.Popen[str], seed: int) -> Cost:
    assert process.stdin is not None
    assert process.stdout is not None
    with contextlib.suppress(BrokenPipeError):  # it has exited, and printed why
        os.write(process.stdin.fileno(), b"%d\n" % seed)
    fields = process.stdout.readline().split()
    if not fields:
        sys.exit(f"seed {seed} was not simulated: see above")
    return Cost(*map(float, fields))


if __name__ == "__main__":
    if not 3 <= len(sys.argv) <= 5:
        sys.exit(__doc__)
    compare(Path(sys.argv[1]), Path(sys.argv[2]), *map(int, sys.argv[3:]))
