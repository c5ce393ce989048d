"""Only verified faults explain a long outage.  What merely comes and goes, or may have happened, hides none."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from tests.checker.change_story import THREE, Changes
from tests.checker.gray_story import DEAF_LEADER, deafen, outage
from tests.checker.lease_story import LeaseStory
from tests.checker.long_story import answer
from tests.checker.story import Story, cut

OFTEN = range(6, 58, 5)


def leaderless(until: float, **run: Any) -> Story:
    """Nobody leads from 3 s on.  The bound is 9 s."""
    story = outage(until, **run)
    story.fault("first", "pause", [{"paused": ["n1"]}], 1.6, 1.7)
    story.epochs = dict.fromkeys(story.hosts, (1, 1))
    return story


def exit_at(story: Story, times: Iterable[float], away_s: float = 0.5, **how: Any) -> None:
    for at in times:
        story.add("n1", "info", "stopped", {"how": "exit", "code": 1} | how, at=at)
        story.started("n1", at + away_s)
        story.state("n1", at=at + away_s + 0.3)


def answer_with(story: Story, outcome: Any, fault: str, step: str = "start") -> None:
    for op in story.ops:
        if (op.process, op.type) == ("nemesis", "ok") and (op.value["fault"], op.value["step"]) == (fault, step):
            op.type = outcome


@pytest.mark.parametrize(("exits", "until", "expected"), [([9], 16, "valid"), (OFTEN, 60, "crashed")])
def test_a_bad_disk_explains_one_restart(exits: list[int], until: int, expected: str, tmp_path: Path) -> None:
    story = leaderless(until)
    story.fault("f1", "disk", [{"disk": ["n1"]}], 2, 59)
    exit_at(story, exits)
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(("until", "expected"), [(12, "valid"), (17, "crashed")])
def test_an_instant_restart_explains_nothing(until: int, expected: str, tmp_path: Path) -> None:
    story = leaderless(until)
    story.fault("f1", "kill", [{"down": ["n1"]}], 3.5, 4)
    story.state("n1", at=4.2)
    exit_at(story, [10], away_s=0)
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "valid"), ("info", "crashed")])
def test_only_a_verified_kill_starts_the_clock_again(outcome: str, expected: str, tmp_path: Path) -> None:
    story = leaderless(17)
    story.fault("f1", "kill", [{"down": ["n1"]}], 9, 9.5)
    exit_at(story, [9.01], how="signal", code=9)
    answer_with(story, outcome, "f1")
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(("last", "expected"), [("ok", "valid"), ("fail", "unknown: in-doubt")])
def test_refused_changes_beside_a_fault_explain_nothing(last: str, expected: str, tmp_path: Path) -> None:
    story = Changes()
    story.look(THREE, 3)
    story.fault("f1", "pause", [{"paused": ["n1"]}], 3.2, 26)
    for at in [4] if last == "ok" else range(4, 26, 2):
        story.step("remove", "n2", at, "fail")
    story.step("remove", "n2", 6 if last == "ok" else 27.5)
    story.elect("n3", 2, 27, THREE)
    story.lists("n1 n3", "n1 n3", 28)
    assert story.answer(tmp_path, "n1 n3") == expected


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "valid"), ("info", "in-doubt")])
def test_only_a_verified_fault_makes_a_brief_leader_count(outcome: str, expected: str, tmp_path: Path) -> None:
    story = leaderless(17, unjudged=["durability", "unique-leader", "epochs"])
    story.elect("n2", 2, at=10)
    story.fault("f1", "partition", cut("n1", "n2 n3"), 10.1, 10.3)
    story.state("n2", at=10.2)
    answer_with(story, outcome, "f1")
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "valid"), ("info", "in-doubt")])
def test_only_a_verified_step_gives_more_time_to_step_down(outcome: str, expected: str, tmp_path: Path) -> None:
    story = leaderless(5)
    story.fault("f1", "partition", cut("n2", "n1 n3"), 10, 16)
    story.drop("partition", 10.02)
    value = {"fault": "f1", "step": "start", "effects": cut("n2", "n1 n3"), "evidence": {"n1": {"rules": 2}}}
    story.add("nemesis", outcome, "partition", value, at=13)
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(
    ("outcome", "end", "expected"), [("ok", 59, "valid"), ("ok", 15, "in-doubt"), ("info", 59, "in-doubt")]
)
def test_a_known_limit_must_cover_both_readings(outcome: str, end: int, expected: str, tmp_path: Path) -> None:
    story = leaderless(60, known_limits=[DEAF_LEADER])
    story.fault("f0", "unlisted", [{"drops": {"n3": ["n1", "n2"]}}], 1.9, 59)
    deafen(story, "n3", end=end)
    answer_with(story, outcome, "f1")
    for at in range(16, 58, 5):
        story.add("n1", "info", "starved", {"late_ns": 10**9}, at=at)
        story.add("n1", "info", "recovered", at=at + 2)
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize(("at", "expected"), [(3.51, "valid"), (4.015, "crash")])
def test_a_kill_explains_no_abort_of_the_next_process(at: float, expected: str, tmp_path: Path) -> None:
    story = leaderless(8)
    story.fault("f1", "kill", [{"down": ["n1"]}], 3.5, 4)
    story.started("n1", 4.005)
    exit_at(story, [at], how="signal", code=6)
    assert answer(story.check(tmp_path)) == expected


def idle(until: int) -> LeaseStory:
    """Nobody acts from 10 s on."""
    story = LeaseStory(run={"known_limits": []})
    story.acts("n2", 1, 10)
    story.acts("n3", until, 260)
    return story.finish(260)


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "no-takeover"), ("info", "valid")])
def test_a_gray_holder_keeps_no_lease_while_it_is_paused(outcome: str, expected: str, tmp_path: Path) -> None:
    story = idle(200)
    story.effect("clock", [{"clock": ["n2"]}], 5, 199, size={"drift": 0.2})
    story.fault("pause", "pause", [{"paused": ["n2"]}], 10.1, 220)
    answer_with(story, outcome, "pause")
    assert answer(story.check(tmp_path)) == expected


@pytest.mark.parametrize("until", [35, 200])
@pytest.mark.parametrize("code", ["store-unavailable", "in-doubt"])
def test_frequent_faults_hide_no_dead_store_or_crash_loop(code: str, until: int, tmp_path: Path) -> None:
    story = idle(until)
    story.kill("n2", 10.1, 220)
    for at in range(12, until - 2, 8):
        story.pause("n4", at, at + 1)
        for host in ("n3", "n4") if code == "in-doubt" else ():
            story.restart(host, at - 1.5)
    if code == "store-unavailable":
        story.state("n1", at=12)
        story.elect("n1", 2, until - 1, "n1")
    assert answer(story.check(tmp_path)) == ("valid" if until == 35 else code)


@pytest.mark.parametrize(("stores", "effects"), [(1, [{"paused": ["n2"]}]), (0, cut("n2", "n1 n3"))])
@pytest.mark.parametrize(("until", "expected"), [(35, "valid"), (150, "in-doubt")])
def test_a_fault_that_may_have_ended_acquits_no_overlap(
    stores: int, effects: Any, until: int, expected: str, tmp_path: Path
) -> None:
    story = LeaseStory(stores)
    story.acts("n2", 1, until)
    story.acts("n3", 20, 200)
    story.fault("f1", "fault", effects, 10, 30)
    answer_with(story, "info", "f1", "stop")
    assert answer(story.finish(200).check(tmp_path)) == expected
