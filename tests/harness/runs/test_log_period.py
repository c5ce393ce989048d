"""How often the injectors read a server's log."""

from __future__ import annotations

import pytest

from onethrone.harness.runs.deployment import log_period_s


@pytest.mark.parametrize(("detect_s", "period_s"), [(0.2, 0.02), (5, 0.02), (15, 0.06), (26, 0.1), (600, 0.1)])
def test_only_the_log_of_a_slow_system_is_read_less_often(detect_s: float, period_s: float) -> None:
    assert log_period_s(detect_s) == pytest.approx(period_s)
