"""The CPU time of a run's process tree (harness/runs/cpu_use.py)."""

from __future__ import annotations

import subprocess
import sys

from onethrone.harness.runs.cpu_use import ProcessTreeMeter

BURN = "import time\nwhile time.process_time() < 0.1: pass\nprint(flush=True)\ninput()"


def test_a_descendant_counts_once_and_only_for_its_own_tree() -> None:
    command = ["sh", "-c", 'read _ && "$@"; echo; read _', "sh", sys.executable, "-Sc", BURN]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as parent,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as stranger,
    ):
        assert parent.stdin is not None
        assert parent.stdout is not None
        meters, has_worked = [ProcessTreeMeter(parent.pid), ProcessTreeMeter(stranger.pid)], []
        for _ in ("the child has worked", "the child has exited"):
            parent.stdin.write(b"\n")
            parent.stdout.readline()
            has_worked.append([meter.measure_ns() > 60_000_000 for meter in meters])
    assert has_worked == [[True, False], [False, False]]
