"""A late `ok` or a clock error makes a run inconclusive if it hides a failure, and only then."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import HistoryBuilder, delay_ok
from tests.checker.outcomes import assert_outcome


@pytest.mark.parametrize(("delay_s", "error_s"), [(3, 0), (0, 3)])
@pytest.mark.parametrize(
    ("lost_at", "fail_on", "expected"),
    [
        (31, ["unprovoked-failover"], "passed"),
        (34, ["unprovoked-failover"], "inconclusive"),
        (34, ["all"], "inconclusive"),
        (34, ["crash"], "passed"),
        (34, [], "passed"),
        (37, ["unprovoked-failover"], "failed"),
    ],
)
def test_an_unprovoked_failover(
    delay_s: int, error_s: int, lost_at: int, fail_on: list[str], expected: str, tmp_path: Path
) -> None:
    """With exact times, the pause explains a lost leader until 32 s."""
    builder = HistoryBuilder(
        3,
        bounds={"convergence_s": 10, "stepping_down_s": 6, "detection_s": 1},
        unjudged=["durability", "convergence"],
        warning_policy={"fail_on": fail_on},
    )
    builder.elect("n1", 1, at=0.5)
    builder.fault("f", "pause", [{"paused": ["n3"]}], 20, 22)
    delay_ok(builder, 22, delay_s)
    for host in builder.hosts:
        builder.state(host, at=lost_at).time_error = error_s * 10**9
    builder.elect("n2", 2, at=lost_at + 2)
    builder.phase("end", 100)
    builder.end(110)
    assert_outcome(builder, tmp_path, expected)
