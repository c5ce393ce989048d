"""A run with an application goes on as soon as the cluster can fail over again."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.checker.facts.writes import Attempt
from onethrone.checker.live.watch import ConvergenceWatch
from onethrone.plugins.applications.checker import outages
from tests.checker.primary_builder import PrimaryHistoryBuilder

APPLICATION = {
    "ensemble": {"api": {"sid": 20, "role": "service", "name": "api", "used_by": []}},
    "applications": {"api": {"kind": "http", "host": "api"}},
}


def wait_ends_at_s(builder: PrimaryHistoryBuilder, since_s: int) -> int:
    watch = ConvergenceWatch(detect_s=6)
    watch.feed(builder.ops)
    return next(second for second in range(since_s, 90) if watch.outcome(second * 10**9))


@pytest.mark.parametrize(
    ("run", "settings", "end_s"),
    [
        (APPLICATION, {}, 35),
        ({}, {}, 44),
        (APPLICATION, {"ineligible": ["n3"]}, 44),
        (APPLICATION, {"synchronous": True}, 44),
    ],
)
def test_one_replica_that_can_be_promoted_is_enough(run: dict[str, Any], settings: dict[str, Any], end_s: int) -> None:
    builder = PrimaryHistoryBuilder(3, run, settle_s=13, **settings)
    builder.kill("n2", 20, 30)
    builder.streams("n2", "n1", 30.5)
    assert wait_ends_at_s(builder, 31) == end_s


@pytest.mark.parametrize(("run", "host", "end_s"), [(APPLICATION, "n2", 24), (APPLICATION, "d1", 28), ({}, "n2", 28)])
def test_nothing_has_to_notice_a_dead_replica(run: dict[str, Any], host: str, end_s: int) -> None:
    builder = PrimaryHistoryBuilder(3, run)
    builder.kill(host, 20.5)
    assert wait_ends_at_s(builder, 21) == end_s


@pytest.mark.parametrize(("steps_at", "begins_s"), [([17 * 10**9], 17.0), ([], 0.1)])
def test_lost_replies_are_not_part_of_a_failover_that_soon_follows(steps_at: list[int], begins_s: float) -> None:
    outcomes = "." + ("x" + "." * 15) * 8 + "x" + "." * 40 + "x" * 50 + "." * 200
    builder = PrimaryHistoryBuilder(run=APPLICATION)
    for number, outcome in enumerate(outcomes):
        builder.add(1, "invoke", "app-read", at=number / 10, via="api")
        builder.add(1, "ok" if outcome == "." else "info", "app-read", at=number / 10 + 0.01, via="api")
    ops = [op for op in builder.ops if op.f == "app-read"]
    requests = [Attempt(*pair) for pair in zip(ops[::2], ops[1::2], strict=True)]
    found = outages.find(requests, outages.baseline(requests[-200:], 10**12, None), steps_at, ops[-1].time)
    assert found[-1].since / 1e9 == pytest.approx(begins_s)
