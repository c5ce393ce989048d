"""How soon a fault is in effect after the event that it waits for was written.

Target: within 5 ms (median) on a quiet machine, for a server that is killed, paused or isolated.  The server writes
down by the host's own monotonic clock when it wrote the event, and when it last ran, so nothing is estimated.  A kill
or a pause is in effect once the server has stopped running.  Verifying that takes longer, because the injector searches
all processes for the server's descendants.  A partition counts as in effect only when it is verified.
"""

from __future__ import annotations

import json
import statistics
import time

import pytest

from tests.support.injectors import DEADLINE_S, DIRECTORY, ensemble

ROUNDS = 60
STEP_S = 0.0005
"""How long the server sleeps between two signs of life. It may have run for that long after its last one."""
SERVER = f"""
import os, time
file = open("{DIRECTORY}/events", "a", buffering=1)
alive = os.open("{DIRECTORY}/alive", os.O_WRONLY | os.O_CREAT)
while True:
    file.write("elected %d\\n" % time.monotonic_ns())
    for _ in range(200):
        os.pwrite(alive, b"%20d" % time.monotonic_ns(), 0)
        time.sleep({STEP_S})
"""
WHEN = {"path": f"{DIRECTORY}/events", "lines": [["elected"]], "nth": 1, "after_ms": 0, "within_s": 30}
PARTITION = {"10.42.0.9": {"drop": True}}


@pytest.mark.benchmark
def test_a_fault_is_in_effect_within_5_ms_of_its_event() -> None:
    figures = {}
    with ensemble(1) as hosts:
        injector = hosts.injectors["n1"]
        hosts.start("n1", SERVER)
        for do, order in (("kill", {}), ("pause", {}), ("net", {"links": PARTITION})):
            late_ms, verified_ms, said_ms = [], [], []
            for number in range(ROUNDS):
                pending = injector.prepare({"do": do, "fault": f"{do}{number}", "when": WHEN, **order})
                injector.send(pending)
                answer = injector.wait(pending, time.monotonic() + DEADLINE_S)
                assert answer.ok, answer.error
                times = map(int, hosts.sh("n1", f"tail -n 20 {DIRECTORY}/events").split()[1::2])
                written = max(
                    time_ns for time_ns in times if time_ns <= answer.began_ns
                )  # an isolated server keeps writing
                stopped_ns = int(hosts.sh("n1", f"cat {DIRECTORY}/alive")) + STEP_S * 1e9
                in_effect_ns = answer.done_ns if do == "net" else max(stopped_ns, answer.began_ns)
                late_ms.append((in_effect_ns - written) / 1e6)  # a lab shares the controller's clock
                verified_ms.append((answer.done_ns - written) / 1e6)
                said_ms.append(answer.verified["late_ms"])
                hosts.ask("n1", "undo", fault=f"{do}{number}")
            figures[do] = {
                "median": round(statistics.median(late_ms), 2),
                "p99": round(statistics.quantiles(late_ms, n=100)[98], 2),
                "verified_median": round(statistics.median(verified_ms), 2),
                "said_median": round(statistics.median(said_ms), 2),
            }
    print(json.dumps({"benchmark": "trigger_latency_ms", "rounds": ROUNDS, **figures}))
    assert all(figure["median"] <= 5 for figure in figures.values())
