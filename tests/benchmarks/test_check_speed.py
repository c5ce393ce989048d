"""How long a check of a million ops takes, against `json.loads` on the same lines, and in how much memory.

Both are processor times of one new process.  It parses the lines before and after the check, and keeps no result.
The aim is a ratio of 2.  A report or a fault costs far more than a client's op, so the ratio depends on the mix.
Only a history of little but clients' ops meets the aim.  The other two limits guard against getting slower.
"""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.benchmarks import long_history, many_groups

OPS = 1_000_000
MEMORY_MB_MAX = 1000

PROGRAM = r"""
import json, re, sys, time
from onethrone.checker import catalog, verdict

def parse():
    for line in open(sys.argv[1]):
        json.loads(line)

def check():
    result = verdict.check(sys.argv[1])
    assert result.valid is True, result.summary

catalog.guarantees()
for work in (parse, check, parse):
    began = time.process_time()
    work()
    print(time.process_time() - began)
print(int(re.search(r"VmHWM:\s+(\d+)", open("/proc/self/status").read())[1]) / 1024)
"""
"""It prints three times in seconds, and its peak memory in MB.  `getrusage` would have its parent's, before exec."""


@pytest.mark.benchmark
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("write", "ratio_max"),
    [
        pytest.param(partial(long_history.write, ops=OPS, load=7), 3.5, id="90 % clients, as in real runs"),
        pytest.param(partial(long_history.write, ops=OPS, load=46), 2, id="98 % clients"),
        pytest.param(partial(many_groups.write, states=OPS // 10), 10.5, id="100,000 states of many groups"),
    ],
)
def test_a_long_history_is_checked_within_its_limits_of_time_and_memory(
    write: Callable[[Path], Counter[Any]], ratio_max: float, tmp_path: Path
) -> None:
    history = tmp_path / "history.jsonl"
    mix = write(history)
    output = subprocess.check_output([sys.executable, "-c", PROGRAM, str(history)], timeout=1200)
    history.unlink()
    before_s, check_s, after_s, memory_mb = map(float, output.split())
    ratio = 2 * check_s / (before_s + after_s)
    print(f"\n{mix.total():,} ops: json.loads {before_s:.2f} s and {after_s:.2f} s, check {check_s:.2f} s")
    print(f"ratio {ratio:.2f}, {memory_mb:.0f} MB; {mix.most_common(9)}")
    assert memory_mb <= MEMORY_MB_MAX
    assert ratio <= ratio_max
