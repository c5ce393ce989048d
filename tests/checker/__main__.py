"""The checkers against the referee on random histories: `make suite NAME=referee` runs every kind of history.

    python -m tests.checker --seeds 1000000 --processes 2 --keep build/referee

prints how often the referee gave each answer, and each disagreement with its seed and a minimal file.
The exit code is 1 if there is any. Each run picks fresh seeds and prints them, and `--first` repeats a run.
With `--histories leases`, the histories are those of candidates for a lease.  With `members`, the members change.
With `primaries`, they are those of Patroni and Sentinel.
With `recoveries`, clients are busy, and leaders and members misbehave between faults.

The folder also has the counts so far: the same command with `--resume` goes on where the last one was stopped.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import Counter
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec

from onethrone.harness.simulator.worker import make_processes
from tests.checker.comparison import GENERATORS, Kind, compare_seeds, shrink, table

KEEP = Path("build/referee")
CHUNK = 100


class Progress(msgspec.Struct):
    """What the histories before the seed `next` showed. The run stops before the seed `end`."""

    next: int
    end: int
    counts: list[tuple[str, str, int]] = []
    """Guarantee, verdict, and how often it was that."""
    kinds: list[tuple[Kind, int]] = []

    def write(self, path: Path) -> None:
        new = path.with_suffix(".new")
        new.write_bytes(msgspec.json.encode(self))
        new.replace(path)


def chunks(first: int, end: int) -> Iterator[range]:
    for start in range(first, end, CHUNK):
        yield range(start, min(start + CHUNK, end))


def main() -> int:
    parser = argparse.ArgumentParser(description="Compare the checkers with the referee on random histories.")
    parser.add_argument("--seeds", type=int, default=1_000_000, help="Number of histories. Default: a million.")
    parser.add_argument("--histories", choices=GENERATORS, default="servers", help="Their kind. Default: servers.")
    parser.add_argument("--first", type=int, default=random.randrange(10**9), help="The first seed. Default: random.")
    parser.add_argument("--processes", type=int, default=2, help="Number of processes. Default: 2.")
    parser.add_argument("--keep", type=Path, default=KEEP, help=f"Folder for minimal histories. Default: {KEEP}.")
    parser.add_argument("--shrink", type=int, default=5, help="Minimal histories per kind of difference. Default: 5.")
    parser.add_argument("--resume", action="store_true", help="Go on where the last run with this folder was stopped.")
    options = parser.parse_args()
    options.keep.mkdir(parents=True, exist_ok=True)
    file = options.keep / f"progress-{options.histories}.json"
    progress = Progress(options.first, options.first + options.seeds)
    if options.resume and file.exists():
        progress = msgspec.json.decode(file.read_bytes(), type=Progress)
    repeat = f"--histories {options.histories} --first {progress.next} --seeds {progress.end - progress.next}"
    print(f"To repeat these seeds: python -m tests.checker {repeat}", flush=True)
    counts = Counter({(guarantee, label): times for guarantee, label, times in progress.counts})
    times_seen = Counter(dict(progress.kinds))
    remaining = list(chunks(progress.next, progress.end))
    compare = partial(compare_seeds, histories=options.histories)
    with make_processes(options.processes) as pool:
        for seeds, (more, disagreements) in zip(remaining, pool.map(compare, remaining), strict=True):
            counts += more
            for seed, kind in disagreements:
                times_seen[kind] += 1
                where = ""
                if times_seen[kind] <= options.shrink:
                    path = options.keep / f"{kind.guarantee}-{kind.checker}-{kind.referee}-{seed}.jsonl".replace(
                        " ", "-"
                    )
                    smallest = shrink(GENERATORS[options.histories](seed), kind, path)
                    where = f": {path} ({len(smallest.ops)} ops)"
                print(f"seed {seed}: {kind}{where}", flush=True)
            rows = [(*which, n) for which, n in counts.items()]
            Progress(seeds.stop, progress.end, rows, list(times_seen.items())).write(file)
    file.unlink()  # whoever begins again with other checkers must not resume from these
    print(table(counts))
    for kind, times in sorted(times_seen.items()):
        print(f"{times:,} times: {kind}")
    return 1 if times_seen else 0


if __name__ == "__main__":
    sys.exit(main())
