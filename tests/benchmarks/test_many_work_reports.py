"""Ten candidates report work 100 times a second each: the controller keeps up, and the history stays small.

They all work as leader at once, so the run fails, which does not matter here.  Each one ends by
printing how many work reports it made, and the history has to account for all of them.  Targets: at most 1 MB of
history an hour while nothing changes, and no recorded work report arrives more than a second late.
"""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.checker.history.op import encode
from onethrone.harness.results import log_index
from tests.support.lab_runs import latest_run, onethrone

CANDIDATES, RATE_PER_S, QUIET_S = 10, 100, 75.0
SETTLED_NS = 10 * 10**9
BYTES_PER_HOUR_MAX, LATE_MAX_S = 1_000_000, 1.0

CANDIDATE = f"""
import signal, time
ended = []
signal.signal(signal.SIGTERM, lambda *_: ended.append(1))
start, count = time.monotonic(), 0
while not ended:
    print("ACT")
    count += 1
    time.sleep(max(0, start + count / {RATE_PER_S} - time.monotonic()))
print("made", count)
"""


@pytest.mark.benchmark
def test_a_thousand_work_reports_a_second_are_all_counted_in_a_small_history(tmp_path: Path) -> None:
    times = {"duration_s": QUIET_S, "calm_s": 1, "majority_at_s": QUIET_S - 2, "everyone_at_s": QUIET_S - 1}
    schedule = tmp_path / "quiet.json"
    schedule.write_text(json.dumps({"seed": 1, "servers": CANDIDATES, **times, "faults": []}))
    result = onethrone(
        *("run", "--store", "none", "--candidate", f"python3 -c {shlex.quote(CANDIDATE)}", "--lease-time", "4s"),
        *("--hosts", f"lab:{CANDIDATES}", "--schedule", schedule, "--results", tmp_path / "results"),
    )
    assert result.returncode in (1, 2), result.stdout + result.stderr
    folder = latest_run(tmp_path / "results")
    ops = list(read(folder / "history.jsonl"))
    work_reports = {op.index: op for op in ops if op.f == "act"}
    logs = "".join(path.read_text() for path in folder.glob("*/server.log"))
    made = sum(map(int, re.findall(r"^made (\d+)", logs, re.MULTILINE)))

    since_ns = min(op.time for op in work_reports.values()) + SETTLED_NS
    until_ns = since_ns + 60 * 10**9
    steady = [op for op in ops if since_ns <= op.time < until_ns]
    per_hour = {
        "work reports": 60 * sum(len(encode(op)) for op in steady if op.f == "act"),
        "all ops": 60 * sum(len(encode(op)) for op in steady),
    }
    arrivals = (
        (batch.until, index) for batch in log_index.read(folder) for _, index in batch.ops if index in work_reports
    )
    late_s = (
        max(until - work_reports[index].time for until, index in arrivals if not work_reports[index].value.get("last"))
        / 1e9
    )
    print(f"\n{made} work reports in {len(work_reports)} ops; bytes an hour: {per_hour}; at most {late_s:.3f} s late")
    assert made >= 0.9 * CANDIDATES * RATE_PER_S * QUIET_S
    assert sum(op.value.get("folded", 0) + 1 for op in work_reports.values()) == made
    assert not [op for op in ops if op.f == "unreadable"]
    assert per_hour["work reports"] <= BYTES_PER_HOUR_MAX
    assert late_s <= LATE_MAX_S
