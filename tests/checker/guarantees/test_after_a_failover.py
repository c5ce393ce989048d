"""After a failover, the old primary must start again."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.harness.report.conclusion import conclusion
from onethrone.harness.report.explanation import explanation_of
from tests.checker.history_builder import partition
from tests.checker.outcomes import outcome
from tests.checker.primary_builder import DEADLINES, PrimaryHistoryBuilder


def never_up(errors: range, boot_s: int = 15, **replication: Any) -> PrimaryHistoryBuilder:
    """n1 is killed, and restarted at 20 s.  It reports no state again, but an error at each of these seconds."""
    builder = PrimaryHistoryBuilder(2, {"bounds": DEADLINES | {"boot_s": boot_s}}, agent="patroni", **replication)
    builder.hit([{"down": ["n1"]}], 10, 20)
    builder.stopped("n1", 10.01)
    builder.promote("n2", 14)
    builder.started("n1", 20.01)
    for second in errors:
        error = {"signature": "Failed to rewind", "line": "ERROR: Failed to rewind from n2"}
        builder.add("n1", "info", "complaint", error, at=second)
    return builder


def test_a_server_whose_agent_repeats_an_error_cannot_start(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2)).finish()
    verdict = builder.check(tmp_path)
    assert outcome(verdict) == ["cannot-start"]
    assert "'Failed to rewind' (19 times)" in verdict.violations[0].message
    assert "Failed to rewind from n2" in str(explanation_of(builder.ops, verdict))


@pytest.mark.parametrize(
    ("errors", "settings", "expected"),
    [
        (range(0), {}, "unknown"),
        (range(22, 40, 2), {}, "unknown"),
        (range(22, 60, 2), {"boot_s": 50}, "unknown"),
        (range(22, 60, 2), {"rewinds": False, "synchronous": True}, True),
    ],
    ids=["it is slow", "it got past the error", "it still has time", "it may not be rewound"],
)
def test_a_server_that_may_yet_start_or_need_not_is_not_blamed(
    errors: range, settings: dict[str, Any], expected: object, tmp_path: Path
) -> None:
    assert outcome(never_up(errors, **settings).finish().check(tmp_path)) == expected


@pytest.mark.parametrize(("healed_at", "expected"), [(30, ["cannot-start"]), (58, "unknown")])
def test_only_errors_after_the_last_fault_count(healed_at: int, expected: object, tmp_path: Path) -> None:
    builder = never_up(range(22, 62))
    builder.hit(partition("n1", "n2"), 21, healed_at)
    assert outcome(builder.finish().check(tmp_path)) == expected


@pytest.mark.parametrize(("streams_s", "expected"), [(0.5, ["not-following"]), (3, [])])
def test_a_replica_that_streams_for_an_instant_has_not_rejoined(
    streams_s: float, expected: list[str], tmp_path: Path
) -> None:
    builder = never_up(range(22, 60, 2))
    builder.writes("n2", 1, 15, 62)
    for second in range(21, 60, 5):
        builder.streams("n1", "n2", second)
        builder.idles("n1", second + streams_s)
    verdict = builder.finish().check(tmp_path)
    assert [violation.code for violation in verdict.violations] == expected
    for violation in verdict.violations:
        assert "n1 did not follow the leader for" in verdict.headline
        assert "n1 kept logging 'Failed to rewind'" in violation.message


def test_a_server_that_answers_clients_has_started(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2))
    builder.read(1, "n1", 50)
    assert not builder.finish().check(tmp_path).violations


def test_failed_starts_on_a_busy_machine_are_inconclusive(tmp_path: Path) -> None:
    builder = never_up(range(22, 60, 2))
    builder.wait_for_cpu("n1", 20, 60)
    assert outcome(builder.finish().check(tmp_path)) == "unknown"


@pytest.mark.needs_plugins
@pytest.mark.parametrize(
    ("errors", "boot_s", "is_mentioned"),
    [(range(0), 15, True), (range(0), 50, False), (range(22, 60, 2), 15, False)],
    ids=["it is overdue", "it still has time", "it has its own violation"],
)
def test_another_failure_does_not_hide_a_server_that_did_not_start(
    errors: range, boot_s: int, is_mentioned: bool, tmp_path: Path
) -> None:
    verdict = never_up(errors, boot_s, ineligible=["n2"]).finish().check(tmp_path)
    assert verdict.valid is False
    assert ("n1 ran for" in conclusion(tmp_path, verdict, with_explanation=False)) == is_mentioned
