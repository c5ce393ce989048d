"""Followers that name a leader are witnesses, unless that leader is gone or has said otherwise."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.checker.gray_histories import deafen, gray, outage
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.long_histories import answer, checked, led

UNCHECKED = ["epochs", "evidence", "leader-history"]


def lost(*, complete: bool = False) -> HistoryBuilder:
    """n3 is killed from 3 s to 13 s, and leads epoch 3 afterwards.  n1 and n2 report nothing in between."""
    builder = led(complete_reports=complete, unjudged=UNCHECKED)
    builder.fault("f1", "kill", [{"down": ["n3"]}], begin=3, end=13, hosts=["n3"])
    builder.stopped("n3", at=3.01)
    builder.started("n3", at=13.01)
    builder.state("n3", at=13.02)
    builder.elect("n3", 3, at=13.1)
    return builder


def led_briefly(builder: HistoryBuilder, since: float, until: float) -> None:
    builder.state("n2", "LEADING", "broadcast", at=since, epoch=2, established=True)
    builder.state("n2", at=until)


def test_the_reason_names_the_follower_and_quotes_the_line(tmp_path: Path) -> None:
    builder = lost()
    builder.follow("n1", "n2", 2, at=4)
    builder.add("n2", "info", "unmatched", {"line": "promoted myself"}, at=4)
    builder.follow("n1", "n3", 3, at=13.015)
    builder.follow("n2", "n3", 3, at=13.015)
    verdict = checked(builder, tmp_path, epoch=3)
    assert answer(verdict) == "contradicted"
    assert "n1 reports n2 as its leader" in verdict.summary
    assert "n2 logged a line that no pattern matched: 'promoted myself'" in verdict.summary


@pytest.mark.parametrize(
    ("of_n2", "expected"),
    [
        (lambda builder: builder.state("n2", at=3.5), "contradicted"),
        (lambda builder: builder.state("n2", at=4.1), "contradicted"),  # its follower was first to notice
        (lambda builder: builder.state("n2", at=5), "no-leader"),
        (lambda builder: builder.state("n2", at=3.5, epoch=5), "no-leader"),
        (lambda builder: led_briefly(builder, 3.9, 4.1), "no-leader"),
        (lambda builder: led_briefly(builder, 3.5, 3.9), "no-leader"),
        (lambda builder: builder.state("n1", at=5), "no-leader"),
    ],
)
def test_a_follower_is_a_witness_until_its_leader_knows_better(
    of_n2: Callable[[HistoryBuilder], object], expected: str, tmp_path: Path
) -> None:
    builder = lost()
    builder.follow("n1", "n2", 2, at=4)
    of_n2(builder)
    assert answer(checked(builder, tmp_path, epoch=3)) == expected


@pytest.mark.parametrize(("complete", "at"), [(True, 4), (False, 8)])
def test_a_follower_explains_no_complete_reports_and_no_earlier_time(complete: bool, at: float, tmp_path: Path) -> None:
    builder = lost(complete=complete)
    builder.follow("n1", "n2", 2, at=at)
    assert answer(checked(builder, tmp_path, epoch=3)) == "no-leader"


@pytest.mark.parametrize("effects", [[{"down": ["n3"]}], [{"paused": ["n3"]}], partition("n3", "n1 n2")])
def test_a_leader_that_is_gone_has_no_witnesses(effects: object, tmp_path: Path) -> None:
    builder = led(complete_reports=False, unjudged=["stepping-down"])
    builder.fault("f1", "fault", effects, begin=3, end=13, hosts=["n3"])
    for host in ("n1", "n2"):
        builder.follow(host, "n3", 2, at=4)
    builder.started("n3", at=13.01)
    builder.elect("n3", 3, at=13.1)
    assert answer(checked(builder, tmp_path, epoch=3)) == "no-leader"


@pytest.mark.parametrize(("followers", "expected"), [(("n1", "n2"), "contradicted"), (("n1",), "no-leader")])
@pytest.mark.parametrize("booting", [False, True])
def test_all_other_members_must_follow_the_named_leader(
    followers: tuple[str, ...], expected: str, booting: bool, tmp_path: Path
) -> None:
    builder = led(complete_reports=False, unjudged=UNCHECKED)
    if booting:  # its first line is the one that no pattern matches
        builder.fault("f1", "kill", [{"down": ["n3"]}], begin=2.9, end=3.5, hosts=["n3"])
        builder.stopped("n3", at=2.91)
        builder.started("n3", at=3.51)
    for host in builder.hosts[: 3 - booting]:
        builder.state(host, at=3)
    for host in followers:
        builder.follow(host, "n3", 2, at=4)
    builder.elect("n3", 3, at=13)
    assert answer(checked(builder, tmp_path, epoch=3)) == expected


def test_the_followers_of_leaders_that_fall_at_once_are_no_witnesses(tmp_path: Path) -> None:
    builder = led(complete_reports=False, unjudged=UNCHECKED)
    for at in range(3, 13):
        for host in builder.hosts:
            builder.state(host, at=at)
        builder.elect("n3", at, at=at + 0.9)
    assert answer(checked(builder, tmp_path, epoch=12)) == "no-leader"


@pytest.mark.parametrize(("followers", "expected"), [(("n1", "n3"), "contradicted"), (("n1",), "gray-outage")])
def test_beside_something_gray_a_quorum_of_followers_is_enough(
    followers: tuple[str, ...], expected: str, tmp_path: Path
) -> None:
    builder = outage(servers=5, complete_reports=False, unjudged=[*UNCHECKED, "durability"])
    deafen(builder, "n5")
    for host in followers:
        builder.follow(host, "n2", 2, at=5)
    result = gray(builder.check(tmp_path))
    assert (result.violations or result.inconclusive)[0].code == expected
