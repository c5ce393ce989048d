"""Only verified faults explain a long outage.  What merely comes and goes, or may have happened, hides none."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.checker.gray_histories import DEAF_LEADER, deafen, outage
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.history_edits import answer_with
from tests.checker.long_histories import answer
from tests.checker.membership_builder import THREE, Changes

OFTEN = range(6, 58, 5)


def leaderless(until: float, **run: Any) -> HistoryBuilder:
    """Nobody leads from 3 s on.  The deadline is 9 s."""
    builder = outage(until, **run)
    builder.fault("first", "pause", [{"paused": ["n1"]}], 1.6, 1.7)
    builder.epochs = dict.fromkeys(builder.hosts, (1, 1))
    return builder


def exit_at(builder: HistoryBuilder, times: Iterable[float], away_s: float = 0.5, **how: Any) -> None:
    for at in times:
        builder.add("n1", "info", "stopped", {"how": "exit", "code": 1} | how, at=at)
        builder.started("n1", at + away_s)
        builder.state("n1", at=at + away_s + 0.3)


@pytest.mark.parametrize(("exits", "until", "expected"), [([9], 16, "passed"), (OFTEN, 60, "crashed")])
def test_a_bad_disk_explains_one_restart(exits: list[int], until: int, expected: str, tmp_path: Path) -> None:
    builder = leaderless(until)
    builder.fault("f1", "disk", [{"disk": ["n1"]}], 2, 59)
    exit_at(builder, exits)
    assert answer(builder.check(tmp_path)) == expected


@pytest.mark.parametrize(("until", "expected"), [(12, "passed"), (17, "crashed")])
def test_an_instant_restart_explains_nothing(until: int, expected: str, tmp_path: Path) -> None:
    builder = leaderless(until)
    builder.fault("f1", "kill", [{"down": ["n1"]}], 3.5, 4)
    builder.state("n1", at=4.2)
    exit_at(builder, [10], away_s=0)
    assert answer(builder.check(tmp_path)) == expected


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "passed"), ("info", "crashed")])
def test_only_a_verified_kill_starts_the_clock_again(outcome: str, expected: str, tmp_path: Path) -> None:
    builder = leaderless(17)
    builder.fault("f1", "kill", [{"down": ["n1"]}], 9, 9.5)
    exit_at(builder, [9.01], how="signal", code=9)
    answer_with(builder, outcome, "f1")
    assert answer(builder.check(tmp_path)) == expected


@pytest.mark.parametrize(("last", "expected"), [("ok", "passed"), ("fail", "inconclusive: uncertain")])
def test_refused_changes_beside_a_fault_explain_nothing(last: str, expected: str, tmp_path: Path) -> None:
    builder = Changes()
    builder.look(THREE, 3)
    builder.fault("f1", "pause", [{"paused": ["n1"]}], 3.2, 26)
    for at in [4] if last == "ok" else range(4, 26, 2):
        builder.step("remove", "n2", at, "fail")
    builder.step("remove", "n2", 6 if last == "ok" else 27.5)
    builder.elect("n3", 2, 27, THREE)
    builder.lists("n1 n3", "n1 n3", 28)
    assert builder.answer(tmp_path, "n1 n3") == expected


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "passed"), ("info", "uncertain")])
def test_only_a_verified_fault_makes_a_brief_leader_count(outcome: str, expected: str, tmp_path: Path) -> None:
    builder = leaderless(17, unjudged=["durability", "unique-leader", "epochs"])
    builder.elect("n2", 2, at=10)
    builder.fault("f1", "partition", partition("n1", "n2 n3"), 10.1, 10.3)
    builder.state("n2", at=10.2)
    answer_with(builder, outcome, "f1")
    assert answer(builder.check(tmp_path)) == expected


@pytest.mark.parametrize("outcome", ["ok", "info"])
def test_a_slow_confirmation_gives_no_more_time_to_step_down(outcome: str, tmp_path: Path) -> None:
    builder = leaderless(5)
    builder.fault("f1", "partition", partition("n2", "n1 n3"), 10, 16)
    builder.drop("partition", 10.02)
    value = {"fault": "f1", "step": "start", "effects": partition("n2", "n1 n3"), "evidence": {"n1": {"rules": 2}}}
    builder.add("nemesis", outcome, "partition", value, at=13)
    assert answer(builder.check(tmp_path)) == "uncertain"


@pytest.mark.parametrize(
    ("outcome", "end", "expected"), [("ok", 59, "passed"), ("ok", 15, "uncertain"), ("info", 59, "uncertain")]
)
def test_a_known_limit_must_cover_both_readings(outcome: str, end: int, expected: str, tmp_path: Path) -> None:
    builder = leaderless(60, known_limits=[DEAF_LEADER])
    builder.fault("f0", "unlisted", [{"drops": {"n3": ["n1", "n2"]}}], 1.9, 59)
    deafen(builder, "n3", end=end)
    answer_with(builder, outcome, "f1")
    for at in range(16, 58, 5):
        builder.add("n1", "info", "starved", {"late_ns": 10**9}, at=at)
        builder.add("n1", "info", "recovered", at=at + 2)
    assert answer(builder.check(tmp_path)) == expected


@pytest.mark.parametrize(("at", "expected"), [(3.51, "passed"), (4.015, "crash")])
def test_a_kill_explains_no_abort_of_the_next_process(at: float, expected: str, tmp_path: Path) -> None:
    builder = leaderless(8)
    builder.fault("f1", "kill", [{"down": ["n1"]}], 3.5, 4)
    builder.started("n1", 4.005)
    exit_at(builder, [at], how="signal", code=6)
    assert answer(builder.check(tmp_path)) == expected
