"""Each sign of the scenarios for a lease test has a history that shows it, and one that just misses it."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.leases.nemesis.lease_scenarios import LeaseSign
from tests.checker.lease_builder import LeaseHistoryBuilder
from tests.checker.scenario_histories import assert_reach, isolate, story_name


def lease_failover(builder: LeaseHistoryBuilder, hits: bool) -> None:
    builder.works("n2", 1, 6)
    isolate(builder, "n2", 5, 25)
    builder.works("n3" if hits else "n2", 26, 35, lead=True)


@pytest.mark.parametrize("hits", [True, False])
@pytest.mark.parametrize("sign", [sign.key for sign in LeaseSign])
def test_a_scenario_is_reached_only_if_the_history_shows_its_point(sign: str, hits: bool, tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder(stores=0, run={"scenarios": {"it": [sign]}})
    globals()[story_name(sign)](builder, hits)
    assert_reach(builder, sign, hits, tmp_path)
