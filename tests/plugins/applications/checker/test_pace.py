"""A run with an application goes on as soon as the cluster can fail over again."""

from __future__ import annotations

from typing import Any

import pytest

from onethrone.checker.live.watch import ConvergenceWatch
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
