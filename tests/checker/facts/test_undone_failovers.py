"""A completed failover must not be undone without a new fault."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import check
from tests.checker.history_builder import partition
from tests.checker.primary_builder import LOCK, PrimaryHistoryBuilder


def failed_over(*followers: str, **options: Any) -> PrimaryHistoryBuilder:
    """n2 replaces the isolated n1 at 23 s, and the partition heals at 26 s."""
    builder = PrimaryHistoryBuilder(3, **options)
    builder.hit(partition("n1 d3", "n2 n3 d1 d2"), 20, 26)
    builder.promote("n2", 23, *followers)
    return builder


def is_undone(builder: PrimaryHistoryBuilder, folder: Path, successor: str = "n1", at: float = 30) -> bool:
    builder.promote(successor, at, *(host for host in builder.hosts if host != successor))
    return "failover-undone" in [warning.code for warning in builder.finish().check(folder).warnings]


@pytest.mark.needs_plugins
def test_sentinels_with_a_planted_bug_go_back_twice() -> None:
    verdict = check(Path(__file__).parents[1] / "recorded" / "failover-undone.jsonl.gz")
    assert [one.time // 10**9 for one in verdict.warnings if one.code == "failover-undone"] == [45, 81]
    assert "failover to n3 was undone" in verdict.headline


def test_only_an_incomplete_failover_may_be_abandoned(tmp_path: Path) -> None:
    assert not is_undone(failed_over(), tmp_path)
    assert is_undone(failed_over("n3"), tmp_path)
    assert is_undone(failed_over(**LOCK), tmp_path)
    assert is_undone(failed_over(), tmp_path, at=34)


def test_a_promotion_beside_a_healthy_primary_is_no_failover(tmp_path: Path) -> None:
    builder = PrimaryHistoryBuilder(3, **LOCK)
    builder.promote("n2", 23)
    assert not is_undone(builder, tmp_path)


def test_a_failover_to_a_third_member_undoes_nothing(tmp_path: Path) -> None:
    assert not is_undone(failed_over("n3"), tmp_path, "n3")


@pytest.mark.parametrize(
    ("effects", "since", "until", "expected"),
    [
        pytest.param([{"paused": ["n2"]}], 24, 24.5, False, id="a new fault"),
        pytest.param([{"paused": ["n2"]}], 17, 18, True, id="an earlier fault"),
        pytest.param(partition("n2", "d1 d2"), 22.9, 29, False, id="an earlier fault that lasts"),
    ],
)
def test_a_fault_explains_going_back(effects: Any, since: float, until: float, expected: bool, tmp_path: Path) -> None:
    builder = failed_over("n3")
    builder.hit(effects, since, until)
    assert is_undone(builder, tmp_path) == expected


@pytest.mark.parametrize(("is_declared", "has_rejoined"), [(True, True), (True, False), (False, True)])
def test_a_failback_must_be_declared_and_follow_a_rejoin(is_declared: bool, has_rejoined: bool, tmp_path: Path) -> None:
    builder = failed_over("n3", run={"automatic_handover": is_declared})
    if has_rejoined:
        builder.streams("n1", "n2", 27)
    assert is_undone(builder, tmp_path) != (is_declared and has_rejoined)
