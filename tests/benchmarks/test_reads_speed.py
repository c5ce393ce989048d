"""How much longer a check takes with `linearizable-reads` than with the checkers of the last commit before it.

Both check the same histories, by turns, in processes of their own.  The figure is the ratio of their best processor
times.  It needs a full clone.
"""

from __future__ import annotations

import random
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest

from onethrone.checker.history import Op, encode
from tests.benchmarks import night
from tests.checker.story import good
from tests.support.paths import TESTS

BEFORE = "d2342360"
OPS = 600_000
TURNS = 7
RATIO_MAX = 1.2

PROGRAM = (
    "import sys, time; from onethrone.checker import verdict; assert verdict.__file__.startswith(sys.argv[2]); "
    "began = time.process_time(); verdict.check(sys.argv[1]); print(time.process_time() - began)"
)


def reads(stale_share: float) -> Iterator[Op]:
    """Nine of ten requests read one of the last 200 values."""
    rng, (run, *_) = random.Random(1), good().ops
    yield run
    newest = 0
    for request in range(OPS // 2):
        time, client = request * 1000, request % 7
        invoke = Op(0, time, client, "invoke", "create", newest + 1, server=f"n{client % 3 + 1}")
        if request % 10:
            key = rng.randint(max(1, newest - 200), newest)
            invoke.f, invoke.value = "read", [key, None]
            answer: object = [key, None if rng.random() < stale_share else key]
        else:
            answer = newest = newest + 1
        yield invoke
        yield msgspec.structs.replace(invoke, time=time + 500, type="ok", value=answer)


def write_reads(path: Path, stale_share: float) -> None:
    with path.open("wb") as file:
        file.writelines(encode(msgspec.structs.replace(op, index=n)) for n, op in enumerate(reads(stale_share)))


HISTORIES: dict[str, Callable[[Path], object]] = {
    "a night": lambda path: night.write(path, OPS // 3, load=1),
    "a night under load": lambda path: night.write(path, OPS, load=20),
    "90 % reads": lambda path: write_reads(path, 0),
    "90 % reads, 1 % of them stale": lambda path: write_reads(path, 0.01),
}


def checkers_of(commit: str, folder: Path) -> Path:
    """Unpacks the checkers of a commit as the package `onethrone.checker`, and returns the folder that has it."""
    (package := folder / "onethrone").mkdir(parents=True)
    (package / "__init__.py").touch()
    archive = subprocess.run(["git", "archive", commit, "checker"], cwd=TESTS.parent, capture_output=True, check=True)
    subprocess.run(["tar", "x"], input=archive.stdout, cwd=package, check=True)
    return folder


def check_s(code: Path, history: Path) -> float:
    words = [sys.executable, "-c", PROGRAM, str(history), str(code)]
    return float(subprocess.run(words, cwd=code, capture_output=True, check=True, timeout=300).stdout)


@pytest.mark.benchmark
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", HISTORIES)
def test_the_promise_adds_little_to_the_time_of_a_check(name: str, tmp_path: Path) -> None:
    history, old = tmp_path / "history.jsonl", checkers_of(BEFORE, tmp_path / "old")
    HISTORIES[name](history)
    history.write_bytes(
        history.read_bytes().replace(b'"ensemble":', b'"claimed":["linearizable-reads"],"ensemble":', 1)
    )
    turns = [(check_s(old, history), check_s(TESTS.parent, history)) for _ in range(TURNS)]
    history.unlink()
    before_s, now_s = map(min, zip(*turns, strict=True))
    print(f"\n{name}: {before_s:.3f} s before, {now_s:.3f} s now, ratio {now_s / before_s:.2f}")
    assert now_s / before_s <= RATIO_MAX
