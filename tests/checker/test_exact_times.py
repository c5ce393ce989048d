"""A late `ok` or a clock error makes a run inconclusive if it hides a failure, and only then."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.checker.history_builder import HistoryBuilder, delay_ok, partition
from tests.checker.lease_builder import LeaseHistoryBuilder
from tests.checker.referee.trial import referee_answers


def assert_outcome(builder: HistoryBuilder, folder: Path, expected: str) -> None:
    verdict = builder.check(folder)
    assert verdict.outcome == expected, verdict.summary
    allowed = referee_answers(folder / "history.jsonl")["outcome"]
    assert expected in allowed
    assert ("passed" in allowed) == (expected == "passed")


@pytest.mark.parametrize(
    ("stops_at", "delay_s", "is_enforced", "expected"),
    [
        (22, 0, True, "failed"),
        (22, 5, True, "inconclusive"),
        (27, 5, True, "failed"),
        (20, 5, True, "passed"),
        (22, 5, False, "passed"),
    ],
)
def test_work_after_expiry(stops_at: int, delay_s: int, is_enforced: bool, expected: str, tmp_path: Path) -> None:
    builder = LeaseHistoryBuilder(run={"claimed": ["lease-expiry"] if is_enforced else []})
    builder.works("n2", 1, stops_at)
    builder.effect("partition", partition("n1", "n2 n3 n4"), 10, 60)
    delay_ok(builder, 10, delay_s)
    builder.works("n3", 70, 90)
    assert_outcome(builder.finish(90), tmp_path, expected)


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
