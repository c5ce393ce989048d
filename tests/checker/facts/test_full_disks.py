"""What a disk that has really filled up can explain, and what it cannot. The referee must agree on each history."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import HistoryBuilder, good
from tests.checker.referee.trial import referee_answers

NO_SPACE = {"how": "exit", "code": 1, "last_lines": ["write failed: No space left on device"]}


def led() -> HistoryBuilder:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5)
    builder.phase("storm", at=1.5)
    builder.phase("end", at=90)
    builder.end(at=100)
    return builder


def fill(builder: HistoryBuilder, host: str, at: float) -> None:
    builder.add("controller", "info", "out-of-space", {"host": host, "free_bytes": 0}, at=at)


def checked(builder: HistoryBuilder, folder: Path) -> Verdict:
    verdict = builder.check(folder)
    assert referee_answers(builder.write(folder / "for-referee.jsonl"))["verdict"] == {verdict.outcome}
    return verdict


def test_a_run_with_a_full_disk_cannot_pass_because_log_lines_may_be_lost(tmp_path: Path) -> None:
    builder = good()
    fill(builder, "n2", at=3)
    assert [reason.message for reason in checked(builder, tmp_path).inconclusive] == [
        "n2 was running out of disk space at 3.0 s (0 MB left); free up space there"
    ]


@pytest.mark.parametrize(
    ("full_host", "full_at", "outcome"),
    [("n1", 9.9, "inconclusive"), ("n1", 2, "inconclusive"), ("n1", 10.1, "failed"), ("n2", 9.9, "failed")],
)
def test_a_full_disk_explains_only_later_crashes_on_its_own_host(
    tmp_path: Path, full_host: str, full_at: float, outcome: str
) -> None:
    builder = led()
    fill(builder, full_host, full_at)
    builder.add("n1", "info", "stopped", NO_SPACE, at=10)
    verdict = checked(builder, tmp_path)
    assert verdict.outcome == outcome
    if outcome == "inconclusive":
        assert verdict.inconclusive[0].code == "out-of-space"


def test_a_clock_error_does_not_date_a_crash_before_the_full_disk(tmp_path: Path) -> None:
    builder = led()
    fill(builder, "n1", at=10)
    builder.add("n1", "info", "stopped", NO_SPACE, at=10.1, time_error=200_000_000).time = 9_900_000_000
    assert checked(builder, tmp_path).outcome == "inconclusive"


@pytest.mark.parametrize(("full_at", "outcome"), [(9, "inconclusive"), (11, "inconclusive"), (25, "failed")])
def test_a_full_disk_explains_a_late_election_unless_the_deadline_had_passed(
    tmp_path: Path, full_at: float, outcome: str
) -> None:
    builder = led()
    builder.fault("f1", "kill", [{"down": ["n3"]}], begin=10, hosts=["n3"])
    builder.stopped("n3", at=10.01)
    builder.state("n1", at=10.3)
    builder.state("n2", at=10.3)
    builder.elect("n2", epoch=2, at=30, voters="n1 n2")
    fill(builder, "n1", full_at)
    assert checked(builder, tmp_path).outcome == outcome


def test_a_full_disk_does_not_explain_two_leaders(tmp_path: Path) -> None:
    builder = good()
    fill(builder, "n1", at=1)
    builder.lead("n1", 2, at=4.5)
    assert "unique-leader" in checked(builder, tmp_path).violated


def test_a_full_disk_does_not_explain_a_lost_write(tmp_path: Path) -> None:
    builder = good()
    for host in builder.hosts:
        fill(builder, host, at=1)
    builder.create(99, at=3.5)
    assert checked(builder, tmp_path).violated == ["durability"]
