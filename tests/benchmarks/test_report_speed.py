"""The CPU time of `onethrone report` against that of `onethrone check`, on a simulated run of about 22,000 ops.

`report` checks the run too, so the ratio cannot be below 1.
"""

from __future__ import annotations

import resource
import subprocess
import sys
from pathlib import Path

import pytest

RATIO_MAX = 3
REPEATS = 3


def cpu_time_s(folder: Path, *arguments: str) -> float:
    """Runs `onethrone` in a folder, and returns its user and system time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(
        [Path(sys.executable).with_name("onethrone"), *arguments], cwd=folder, check=True, capture_output=True
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


@pytest.mark.benchmark
@pytest.mark.timeout(600)
def test_the_report_takes_at_most_three_times_as_long_as_the_check(tmp_path: Path) -> None:
    cpu_time_s(tmp_path, "simulate", "--seed", "7", "--time-limit", "600")
    run = tmp_path / "results/latest"
    check_s = min(cpu_time_s(tmp_path, "check", str(run)) for _ in range(REPEATS))
    report_s = min(cpu_time_s(tmp_path, "report", str(run)) for _ in range(REPEATS))
    ops = (run / "history.jsonl").read_bytes().count(b"\n")
    print(f"\n{ops:,} ops: check {check_s:.2f} s, report {report_s:.2f} s, ratio {report_s / check_s:.2f}")
    assert ops > 20_000
    assert 'id="spacetime"' in (run / "report.html").read_text(), "the report still has the messages"
    assert report_s <= RATIO_MAX * check_s
