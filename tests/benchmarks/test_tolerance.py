"""`onethrone failover --tolerance` on a lab, held against a timeout that is known.

A follower of our server gives up after one second, and was last pinged up to a quarter of a second before.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.failover_times import metrics
from onethrone.plugins.failover_times.tolerance import PRECISION
from tests.journeys.command import onethrone

pytestmark = [pytest.mark.benchmark, pytest.mark.timeout(600)]


def test_the_search_finds_the_timeout_of_our_server_within_its_budget(tmp_path: Path) -> None:
    options = ["--system", "onethrone/tick_ms=500", "--tolerance", "3m", "--faults", "pause", "--rounds", "1"]
    result = metrics.load(onethrone("failover", *options, "--results", tmp_path, "--json").expect(0).folder)
    [tolerance], [spent_s] = result.tolerances, result.spent_s.values()
    assert 750 / PRECISION <= (tolerance.leader.safe or 0) <= 1000
    assert 750 <= (tolerance.leader.fatal or 0) <= 1000 * PRECISION
    assert spent_s <= 180
