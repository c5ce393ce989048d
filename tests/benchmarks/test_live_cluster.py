"""What a live cluster costs beside `onethrone run`: the time until it is ready, and the time of a fault.

Target: three of our servers are ready in at most twice the time that `run` needs to its first leader.  Both times
count from a new Python process, so both include the imports.  The cost of a fault has no target.  It is the time of
the call, beside the time from `invoke` to `ok` of the same fault in a schedule.
"""

from __future__ import annotations

import json
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

import onethrone
from tests.benchmarks.first_lines import seconds_until
from tests.support.processes import ONETHRONE

pytestmark = pytest.mark.benchmark

STARTS = 5
FAULTS = 30
PROGRAM = "import onethrone\nwith onethrone.Cluster(hosts='lab:3'): print('ready', flush=True)"


def test_a_cluster_is_ready_in_at_most_twice_the_time_that_run_needs_to_its_first_leader(tmp_path: Path) -> None:
    run_s, cluster_s = [], []
    for _ in range(STARTS):
        run_s.append(
            seconds_until([*ONETHRONE, "run", "--hosts", "lab:3", "-v"], " became leader in epoch 1", tmp_path)
        )
        cluster_s.append(seconds_until([sys.executable, "-c", PROGRAM], "ready", tmp_path))
    run, cluster = statistics.median(run_s), statistics.median(cluster_s)
    print(json.dumps({"benchmark": "live_cluster_start", "run_s": round(run, 2), "cluster_s": round(cluster, 2)}))
    assert cluster <= 2 * run


def scheduled_ms(fault_type: str, results: Path) -> float:
    """The median time until a fault of a schedule is verified."""
    shape = {"shape": "isolate"} if fault_type == "partition" else {}
    faults = [{"type": fault_type, "targets": "n1", "at_s": 1 + n / 2, "for_s": 0.1, **shape} for n in range(FAULTS)]
    run = onethrone.run(hosts="lab:3", schedule=faults, results=results)
    times_s = [op.time / 1e9 for op in run.ops() if op.f == fault_type and op.value["step"] == "start"]
    return 1000 * statistics.median(ok - invoke for invoke, ok in zip(times_s[::2], times_s[1::2], strict=True))


def called_ms(begin: Callable[[], onethrone.Fault]) -> float:
    """The median time until a call returns with its fault in place."""
    times_s = []
    for _ in range(FAULTS):
        started = time.monotonic()
        with begin():
            times_s.append(time.monotonic() - started)
            time.sleep(0.1)
        time.sleep(0.4)  # the pace of the schedule
    return 1000 * statistics.median(times_s)


@pytest.mark.parametrize("fault_type", ["partition", "pause"])
def test_the_cost_of_a_fault_through_the_api(fault_type: str, tmp_path: Path) -> None:
    schedule_ms = scheduled_ms(fault_type, tmp_path)
    with onethrone.Cluster(hosts="lab:3", results=tmp_path) as cluster:
        api_ms = called_ms(lambda: getattr(cluster, fault_type)("n1"))
    assert cluster.result.verdict.counts["faults_verified"] == {fault_type: FAULTS}
    figures = {"schedule_ms": round(schedule_ms, 1), "api_ms": round(api_ms, 1)}
    print(json.dumps({"benchmark": "live_cluster_fault", "type": fault_type, **figures}))
