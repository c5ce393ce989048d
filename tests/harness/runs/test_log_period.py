"""How often the injectors read a server's log."""

from __future__ import annotations

from unittest import mock

import pytest

from onethrone.harness.runs.deployment import Deployment, log_period_s


@pytest.mark.parametrize(("detect_s", "period_s"), [(0.2, 0.02), (5, 0.02), (15, 0.06), (26, 0.1), (600, 0.1)])
def test_only_the_log_of_a_slow_system_is_read_less_often(detect_s: float, period_s: float) -> None:
    assert log_period_s(detect_s) == pytest.approx(period_s)


@pytest.mark.parametrize(("contenders", "period_s"), [((), 0.1), (("n1",), 0.02)])
def test_the_log_of_a_contender_is_always_read_often(contenders: tuple[str, ...], period_s: float) -> None:
    deployment = mock.MagicMock(_detect_s=600, monitor=mock.Mock(contenders=contenders))
    deployment.installation.servers = {"n1": mock.Mock(heartbeat=None)}
    Deployment.stream_logs(deployment)
    assert deployment.injectors["n1"].tail.call_args.kwargs == {"period_s": period_s}
