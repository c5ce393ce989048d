"""How soon a partition of five hosts is verified in place, and how far apart the hosts begin it.

Targets: verified on all within 50 ms of being asked for (median), begun on all within 10 ms of each other (median).
The hosts of a lab share the controller's clock, so that their own stamps can be compared without an error of mapping.
"""

from __future__ import annotations

import json
import statistics
import time

import pytest

from onethrone.nemesis.faults import FaultSpec, resolve
from onethrone.nemesis.targets import ClusterView
from tests.support.injectors import DEADLINE_S, ensemble

ROUNDS = 60
SHAPES = ("halves", "majorities-ring", "isolate", "bridge")


@pytest.mark.benchmark
def test_a_partition_of_five_hosts_is_verified_within_50_ms_and_begins_within_10_ms() -> None:
    in_place_ms, apart_ms, undone_ms = [], [], []
    with ensemble(5) as hosts:
        view = ClusterView(servers=tuple(hosts.lab.hosts), leader="n2")
        for number in range(ROUNDS):
            fault = FaultSpec(
                id=f"f{number}", type="partition", at_s=0, targets="leader", shape=SHAPES[number % len(SHAPES)]
            )
            resolved = resolve(fault, view, seed=number)
            asked = time.monotonic_ns()
            answers = hosts.injectors.send_all(resolved.requests(hosts.addresses), DEADLINE_S)
            in_place_ms.append((time.monotonic_ns() - asked) / 1e6)
            assert all(answer.ok and answer.verified["rules"] for answer in answers.values())
            began = [answer.began_ns for answer in answers.values()]
            apart_ms.append((max(began) - min(began)) / 1e6)
            asked = time.monotonic_ns()
            answers = hosts.injectors.send_all(resolved.undo(hosts.addresses), DEADLINE_S)
            undone_ms.append((time.monotonic_ns() - asked) / 1e6)
            assert all(answer.ok for answer in answers.values())
    figures = {
        name: {"median": round(statistics.median(values), 2), "max": round(max(values), 2)}
        for name, values in (("in_place_ms", in_place_ms), ("apart_ms", apart_ms), ("undone_ms", undone_ms))
    }
    print(json.dumps({"benchmark": "partition_latency", "hosts": 5, "rounds": ROUNDS, **figures}))
    assert figures["in_place_ms"]["median"] <= 50
    assert figures["apart_ms"]["median"] <= 10
