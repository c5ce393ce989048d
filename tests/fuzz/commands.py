# ruff: noqa: PLR0911
"""Mutated input for every command, without starting a process for each.

    python -m tests.fuzz.commands --seed 1 --count 10000 [--only check,node] [--first 0]

Each case is generated from the seed and its number: a command, its files and options, with mutations
(`tests.fuzz.mutations`).  `--first N --count 1` repeats case N.  The rules that every case is held to:

1.  The exit code is 0, 1 or 2 if the input is still valid, and 254 if it is not; never 255.
2.  An error is a plain sentence: no traceback, no name of an exception, no control character, no line over a page's
   width.
3.  A case takes at most `CPU_S` of processor time, and the process at most `MEMORY_BYTES`.

Nothing is run for long: what would make hosts, runs or campaigns ends where its checks end (`STARTED`).  Options that
name folders to write to are not mutated.  Mutated hosts may have any address: without a network namespace of its own
(`unshare -n`), the target `ssh_config` is left out.  No case can start a program, log in to a host, or see this
machine's labs and images.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import multiprocessing
import re
import resource
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Generator, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from statistics import fmean
from types import FrameType
from typing import NamedTuple, NoReturn

from tests.fuzz import log_targets, targets, tool_targets
from tests.fuzz.box import STARTED, Box, isolated
from tests.fuzz.prepared import prepared

TARGETS = targets.TARGETS | tool_targets.TARGETS | log_targets.TARGETS

CPU_S = 10
WALL_S = 120
"""Others use the machine too."""
MEMORY_BYTES = 500 << 20
ADDRESS_SPACE_BYTES = 2 << 30
LINE_MAX, LINES_MAX = 1200, 120
BATCH = 20_000
"""Cases per process. Each leaves about 6 KB behind, so a single process exceeded `MEMORY_BYTES` after 67,000."""

_RAW = re.compile(
    r"Traceback|object at 0x|<class |NoneType|has no attribute|unhashable|invalid literal|list index|not subscriptable|"
    r"unsupported operand|codec can't|not JSON serializable|\[Errno|\b[A-Z][a-z]+(?:[A-Z][a-z]+)*Error\b|"
    r"recursion|int too large|string conversion|not iterable|cannot convert|not supported between|out of range for"
)
_CONTROL = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\u200e\u200f\u202a-\u202e\u2066-\u2069]")


class TooLong(BaseException):
    """The case has used up its time."""


class CaseResult(NamedTuple):
    """How a case ended."""

    target: str
    argv: list[str]
    code: int | None
    stdout: str
    stderr: str
    error: BaseException | None
    cpu_s: float
    memory_bytes: int

    def problem(self) -> str:
        """What is wrong with it; empty where nothing is."""
        if isinstance(self.error, TooLong):
            return f"over {CPU_S} s: {_location(self.error)}"
        if self.code not in ((0, 14, 254) if self.target == "node" else (0, 1, 2, 254, STARTED)):
            why = _location(self.error) if self.error else self.stderr.strip()[-300:]
            return f"exit code {self.code}: {type(self.error).__name__}: {why}"
        if self.memory_bytes > MEMORY_BYTES:
            return "more than 500 MB"
        output = self.stdout + self.stderr
        if "Traceback (most" in output:
            return f"a traceback: {output[output.index('Traceback') :][-300:]}"
        if self.code == 254 and not output.strip():  # `replay` prints what is damaged beside what is not
            return "254 without a message"
        if match := _CONTROL.search(output):
            return f"the control character {match[0]!r}"
        if self.code == 254:
            lines = self.stderr.splitlines()
            if match := _RAW.search(self.stderr):
                return f"raw error: {match[0]}: {self.stderr.strip()[max(0, match.start() - 80) : match.end() + 80]}"
            # Before `--trust`, the user must see all that would run.  A cut in the quoted files could hide a command.
            unquoted = [line for line in lines if not line.lstrip().startswith("|")]
            if len(unquoted) > LINES_MAX or max(map(len, lines), default=0) > LINE_MAX:
                return f"{len(lines)} lines, the longest of {max(map(len, lines))} characters"
        return ""


def _location(error: BaseException) -> str:
    """Where in our code it was raised."""
    frames = [f for f in traceback.extract_tb(error.__traceback__) if "/tests/" not in f.filename]
    ours = [
        f for f in frames if re.search(r"/(node|harness|nemesis|checker)/", f.filename) and ".venv" not in f.filename
    ]
    at = " < ".join(f"{Path(f.filename).parent.name}/{Path(f.filename).name}:{f.lineno}" for f in reversed(ours[-3:]))
    return f"{at}: {str(error)[:200]}"


def _alarm(number: int, frame: FrameType | None) -> NoReturn:
    raise TooLong


def _peak_bytes() -> int:
    text = Path("/proc/self/status").read_text()
    match = re.search(r"VmHWM:\s+([0-9]+)", text)
    assert match
    return int(match[1]) << 10


def run_case(name: str, box: Box) -> CaseResult:
    """Picks the case and runs it."""
    from onethrone.harness.cli import commands

    out, err = (io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True) for _ in range(2))
    raised: list[BaseException] = []
    explained = commands._exit_code_and_message

    def record_error(error: BaseException) -> tuple[int, str]:
        raised.append(error)
        return explained(error)

    argv = TARGETS[name].generate(box)
    Path("/proc/self/clear_refs").write_text("5")
    start = time.process_time()
    code: int | None = None
    old = sys.stdout, sys.stderr
    commands._exit_code_and_message = record_error
    try:
        sys.stdout, sys.stderr = out, err
        signal.setitimer(signal.ITIMER_PROF, CPU_S)
        signal.setitimer(signal.ITIMER_REAL, WALL_S)
        code = TARGETS[name].run(argv, box)
    except SystemExit as stop:
        code = stop.code if isinstance(stop.code, int) else 255
    except BaseException as failure:  # noqa: BLE001 - it is the finding
        raised.append(failure)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.setitimer(signal.ITIMER_REAL, 0)
        sys.stdout, sys.stderr = old
        commands._exit_code_and_message = explained
    took, peak = time.process_time() - start, _peak_bytes()
    long = next((error for error in raised if isinstance(error, TooLong)), None)
    error = long or (raised[-1] if raised else None)
    stdout, stderr = (file.buffer.getvalue().decode("utf-8", "replace") for file in (out, err))
    return CaseResult(name, argv, code, stdout, stderr + box.stderr(), error, took, peak)


@contextlib.contextmanager
def limits() -> Iterator[None]:
    """Sets a memory limit and alarms, and restores the previous settings afterwards."""
    old = signal.signal(signal.SIGPROF, _alarm), signal.signal(signal.SIGALRM, _alarm)
    memory = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, memory[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_AS, memory)
        signal.signal(signal.SIGPROF, old[0])
        signal.signal(signal.SIGALRM, old[1])


def cases(seed: int, numbers: range, names: list[str], folder: Path) -> Generator[tuple[int, CaseResult], None, None]:
    """The cases with these numbers, run one after the other in `folder`."""
    weights = [TARGETS[name].weight for name in names]
    with prepared(folder) as corpus, limits():
        for number in numbers:
            rng = Random(f"{seed}:{number}")
            (name,) = rng.choices(names, weights)
            box = Box(rng, folder / "box", corpus)
            with box:
                yield number, run_case(name, box)


def _kind(target: str, problem: str) -> str:
    """What problems of one cause have in common."""
    if problem.startswith("raw error"):
        return f"{target}: " + " ".join(problem.split(":")[:2])
    if problem.startswith("exit code"):
        where = problem.split(" < ", maxsplit=1)[0]
        return f"{target}: {where[:150]}: " + re.sub("[0-9]+", "N", problem)[-60:]
    return f"{target}: " + re.sub("[0-9]+", "N", problem)[:80]


@dataclass
class Tally:
    """The problems, exit codes and CPU times of a set of cases."""

    problems: Counter[str] = field(default_factory=Counter)
    """The number of cases with each kind of problem."""
    endings: Counter[tuple[str, int | None]] = field(default_factory=Counter)
    """The number of cases by target and exit code."""
    cpu_s: defaultdict[str, list[float]] = field(default_factory=partial(defaultdict, list))
    """The processor time of each case, by target."""

    def add(self, other: Tally) -> None:
        self.problems += other.problems
        self.endings += other.endings
        for target, times_s in other.cpu_s.items():
            self.cpu_s[target] += times_s


def run_batch(options: argparse.Namespace, numbers: range) -> Tally:
    """Runs these cases, and prints the first two of each kind of problem."""
    keep = options.keep and options.keep.resolve()  # each case changes the working directory
    sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
    tally = Tally()
    folder = Path(tempfile.mkdtemp(prefix="fuzz-", dir="/dev/shm"))  # on a disk, rmdir took an eighth of the time
    try:
        results = cases(options.seed, numbers, options.only.split(","), folder)
        with contextlib.closing(results):  # or its server is shut down when its thread is gone, which never ends
            for number, case in results:
                tally.endings[case.target, case.code] += 1
                tally.cpu_s[case.target].append(case.cpu_s)
                if options.count == 1:
                    print(case)
                if problem := case.problem():
                    kind = _kind(case.target, problem)
                    tally.problems[kind] += 1
                    if tally.problems[kind] <= 2:
                        print(f"#{number} {case.target} {' '.join(case.argv)[:300]!r}\n    {problem}", flush=True)
                    if keep and tally.problems[kind] == 1:
                        shutil.copytree(folder / "box", keep / str(number), symlinks=True, dirs_exist_ok=True)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    print(f"finished cases {numbers[0]} to {numbers[-1]}", flush=True)
    return tally


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--only", default=",".join(name for name in TARGETS if name != "ssh_config" or isolated()))
    parser.add_argument("--keep", type=Path, help="keep the box of the first case of each kind of problem here")
    options = parser.parse_args()
    numbers, tally = range(options.first, options.first + options.count), Tally()
    for start in range(0, len(numbers), BATCH):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as fresh_process:
            tally.add(fresh_process.submit(run_batch, options, numbers[start : start + BATCH]).result())
    for target, times_s in sorted(tally.cpu_s.items()):
        codes = {code: n for (name, code), n in tally.endings.items() if name == target}
        print(
            f"{target:12} {len(times_s):7}  {codes}  mean {fmean(times_s) * 1e3:.1f} ms, slowest {max(times_s):.2f} s"
        )
    for kind, n in tally.problems.most_common():
        print(f"{n:6} x {kind}")
    return 1 if tally.problems else 0


if __name__ == "__main__":
    sys.exit(main())
