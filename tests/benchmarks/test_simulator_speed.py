"""The simulator's speed beside that of version 0.4.0, uncompiled.  Its waits and its verdict are the checker's work."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

BASELINE = "4e0c3def"
PROGRAM = """
import os, time
from onethrone.harness.simulator import run

assert run.__file__.startswith(os.getcwd())
run.simulate(99)
began = time.process_time()
ops = sum(len(run.simulate(seed).ops) for seed in range(30))
print(ops / (time.process_time() - began))
"""


def ops_per_s(tree: Path) -> float:
    environment = os.environ | {"ONETHRONE_COMPILED": "no"}
    return float(subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tree, env=environment, timeout=300))


@pytest.mark.benchmark
def test_the_simulator_keeps_four_fifths_of_its_speed(tmp_path: Path) -> None:
    subprocess.run(
        ["tar", "-x"], input=subprocess.check_output(["git", "archive", BASELINE], cwd=ROOT), cwd=tmp_path, check=True
    )
    old, new = zip(*((ops_per_s(tmp_path), ops_per_s(ROOT)) for _ in range(3)), strict=True)
    print(f"\n{max(new):.0f} ops/s against {max(old):.0f}: {max(new) / max(old):.2f}")
    assert max(new) >= 0.8 * max(old)
