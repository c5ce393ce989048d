"""A leader that goes on in its own epoch, and a first leader that has none: what is explained, and what is not."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.checker.history_builder import HistoryBuilder

RAFT: dict[str, Any] = {"vocabulary": {"epoch": "term", "looking": "looking for a leader"}}


def interrupted(**run: Any) -> HistoryBuilder:
    """n3 leads epoch 1, stops at 2 s, and leads it again at 4 s, where it shows no evidence."""
    builder = HistoryBuilder(3, **run)
    builder.elect("n3", epoch=1, at=0.5)
    builder.state("n3", at=2)
    builder.state("n3", "LEADING", "broadcast", at=4, epoch=1, established=True)
    builder.end(at=6)
    return builder


@pytest.mark.parametrize(
    ("run", "strict"),
    [({}, True), (RAFT, False), (RAFT | {"strict_epochs": True}, True), ({"strict_epochs": False}, False)],
)
def test_a_leader_may_resume_unless_its_system_guarantees_otherwise(
    run: dict[str, Any], strict: bool, tmp_path: Path
) -> None:
    verdict = interrupted(**run).check(tmp_path)
    assert [violation.code for violation in verdict.violations] == ["epoch-reused", "no-evidence"] * strict
    assert ('unique-leader = "strict"' in verdict.summary) is strict


@pytest.mark.parametrize(
    ("f", "value", "why"),
    [
        ("started", {}, "after a restart"),
        ("state", {"role": "FOLLOWING", "epoch": 2}, "after it had seen term 2"),
        ("state", {"role": "LOOKING", "accepted_epoch": 3}, "after it had seen term 3"),
        ("state", {"role": "LOOKING", "granted": {"epoch": 2, "to": 1}}, "after it had seen term 2"),
        ("state", {"role": "LEADING", "epoch": 1, "established": True, "seen_epoch": 2}, "after it had seen term 2"),
    ],
)
def test_a_leader_may_not_resume_after_a_restart_or_a_later_epoch(
    f: str, value: dict[str, Any], why: str, tmp_path: Path
) -> None:
    builder = interrupted(**RAFT)
    builder.add("n3", "info", f, value, at=3)
    (violation,) = builder.check(tmp_path).results[0].violations
    assert violation.code == "epoch-reused"
    assert why in violation.message


@pytest.mark.parametrize(("seen", "codes"), [(1, []), (2, ["epoch-reused"])])
def test_a_durable_epoch_outlasts_a_restart_but_no_later_epoch(seen: int, codes: list[str], tmp_path: Path) -> None:
    builder = interrupted(durable_epochs=True, **RAFT)
    builder.add("n3", "info", "started", {}, at=3)
    builder.state("n3", at=3.5, epoch=seen)
    assert [violation.code for violation in builder.check(tmp_path).results[0].violations] == codes


def test_only_its_own_leader_may_resume_an_epoch(tmp_path: Path) -> None:
    builder = interrupted(**RAFT)
    builder.lead("n2", 1, at=3)
    assert [violation.code for violation in builder.check(tmp_path).results[0].violations] == ["two-leaders"]


@pytest.mark.parametrize(
    ("followed", "second", "again", "valid"),
    [
        (None, 1, False, True),
        (1, 2, False, True),
        (1, 1, False, "unknown"),
        (None, None, False, "unknown"),
        (None, 1, True, "unknown"),
    ],
)
def test_only_the_first_leader_may_be_appointed(
    followed: int | None, second: int | None, again: bool, valid: bool | str, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3, complete_reports=False, **RAFT)

    def lead(host: str, epoch: int | None, at: float) -> None:
        builder.state(host, "LEADING", "broadcast", at=at, epoch=epoch, established=True, epoch_inferred=epoch is None)

    lead("n1", None, at=0.5)
    builder.state("n2", "FOLLOWING", "broadcast", at=0.6, leader=1, epoch=followed)
    builder.state("n1", at=5)
    lead("n2", second, at=6)
    if again:
        lead("n1", None, at=7)
    builder.state("n3", at=12)
    builder.end(at=12)
    assert builder.check(tmp_path).results[0].valid == valid
