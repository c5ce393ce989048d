"""How fast a history of 10 million ops is checked, against decoding it alone, and in how much memory.

It is judged by its memory, and by the ratio to what decoding alone takes; the figures are printed.  Both are processor
times of processes of their own, taken by turns, each the best of some.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.benchmarks import many_groups, night

OPS = 10_000_000
LOAD = 20

DEFAULT_OPS = 300_000
"""At the rate of requests that a run has by default, for comparison."""

RATIO_MAX = 1_300_000 / 500_000
"""500,000 ops a second are asked for where decoding alone makes 1,300,000; machines differ, and one within a day."""

MEMORY_MB_MAX = 250

DECODE = "ops = sum(len(ops) for ops in checker.history.read(sys.argv[1]).chunks())"
CHECK = "verdict = checker.verdict.check(sys.argv[1]); assert verdict.valid is True; ops = verdict.run['ops']"
PROGRAM = (
    "import re, sys, time, onethrone.checker.verdict; from onethrone import checker; began = time.process_time(); {}; "
    "took_s = time.process_time() - began; status = open('/proc/self/status').read(); "
    "print(ops, took_s, int(re.search(r'VmHWM:\\s+(\\d+)', status)[1]) / 1024)"
)
"""Ops, seconds, and the most memory of this process (that of `getrusage` would be its parent's, before exec)."""


def measure(work: str, history: Path) -> tuple[float, float]:
    """Ops a second, and the most memory in MB."""
    program = [sys.executable, "-c", PROGRAM.format(work), str(history)]
    told = subprocess.run(program, capture_output=True, check=True, timeout=600).stdout.split()
    return int(told[0]) / float(told[1]), float(told[2])


def compare(history: Path, times: int) -> tuple[float, float, float]:
    """Ops a second of decoding and of checking, and the most memory of checking in MB."""
    decoding, checking = zip(*((measure(DECODE, history), measure(CHECK, history)) for _ in range(times)), strict=True)
    return max(speed for speed, _ in decoding), max(speed for speed, _ in checking), max(mb for _, mb in checking)


@pytest.mark.benchmark
@pytest.mark.timeout(1800)
def test_a_history_of_ten_million_ops_is_checked_in_little_memory_and_little_more_time_than_decoding(
    tmp_path: Path,
) -> None:
    history = tmp_path / "history.jsonl"
    for ops, load, times in ((DEFAULT_OPS, 1, 3), (OPS, LOAD, 4)):
        mix = night.write(history, ops, load)
        decoding, checking, mb = compare(history, times)
        print(
            f"\n{mix.total():,} ops, {load * night.REQUESTS_PER_S:.0f} requests a second: "
            f"decoding {decoding:,.0f} ops/s, checking {checking:,.0f} ops/s, ratio {decoding / checking:.2f}, "
            f"{mb:.0f} MB; "
            + ", ".join(f"{' '.join(what)} {100 * n / mix.total():.2f} %" for what, n in mix.most_common(11))
        )
    history.unlink()
    assert mb <= MEMORY_MB_MAX
    assert decoding / checking <= RATIO_MAX


STATES = 3_000_000

STATES_PER_S = 150_000

RATIO_OF_GROUPS_MAX = 400_000 / STATES_PER_S
"""For a slower machine.  The one that decodes 1,300,000 ops of clients a second decodes 400,000 of these."""

COMMAND = """
import re, sys, time
from onethrone.harness.cli import main
try:
    main()
finally:
    peak_kb = int(re.search(r"VmHWM:\\s+(\\d+)", open("/proc/self/status").read())[1])
    print(time.process_time(), peak_kb / 1024, file=sys.stderr)
"""


def measure_command(history: Path) -> tuple[float, float]:
    """Ops a second and the most memory in MB of `onethrone check`, from its start to its end."""
    words = [sys.executable, "-c", COMMAND, "check", "--json", str(history)]
    done = subprocess.run(words, capture_output=True, check=True, timeout=600)
    took_s, mb = map(float, done.stderr.split())
    return json.loads(done.stdout)["run"]["ops"] / took_s, mb


@pytest.fixture
def history() -> Iterator[Path]:
    """A file in memory.  To read 1.7 GB from a virtual disk took up to 13 % of the processor time of a check."""
    fd = os.memfd_create("history.jsonl")
    yield Path(f"/proc/{os.getpid()}/fd/{fd}")
    os.close(fd)


@pytest.mark.benchmark
@pytest.mark.timeout(1800)
def test_three_million_states_of_many_groups_are_checked_in_little_memory_and_time(history: Path) -> None:
    counts = many_groups.write(history, STATES)
    turns = [(measure(DECODE, history)[0], *measure_command(history)) for _ in range(3)]
    decoding, checking, mb = map(max, zip(*turns, strict=True))
    print(
        f"\n{counts.total():,} ops of {many_groups.GROUPS} groups: decoding {decoding:,.0f} ops/s, checking "
        f"{' / '.join(f'{turn[1]:,.0f}' for turn in turns)} ops/s, ratio {decoding / checking:.2f}, {mb:.0f} MB; "
        f"{counts.most_common(8)}"
    )
    assert mb <= MEMORY_MB_MAX
    assert checking >= STATES_PER_S or decoding / checking <= RATIO_OF_GROUPS_MAX
