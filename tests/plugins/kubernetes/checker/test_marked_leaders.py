"""Clusters of which only the leader's label is known. n1 has it first, and d1 to d3 are the coordinators."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.verdict import Verdict
from tests.checker.history_builder import partition
from tests.checker.primary_builder import PrimaryHistoryBuilder


def labeled(members: int = 3, **run: Any) -> PrimaryHistoryBuilder:
    return PrimaryHistoryBuilder(members, run, leader_label="role=primary")


def findings(verdict: Verdict) -> list[tuple[str, str]]:
    return [(one.code, str(one.level)) for result in verdict.results for one in result.findings]


@pytest.mark.parametrize(
    ("members", "effects", "is_due"),
    [
        (3, [{"paused": ["n1"]}], True),
        (3, partition("n1", "n2 n3 d1 d2 d3"), True),
        (2, [{"paused": ["n1"]}], False),  # it may need a majority
        (5, [{"paused": ["n1", "n2"]}], False),  # n2 may be the only synchronous standby
        (3, [{"paused": ["n1", "d1"]}], False),  # d1 may be the operator
        (3, partition("n1", "n2 n3"), False),  # n1 may keep a lock
        (3, partition("n1", "d1 d2 d3"), False),  # n1 may keep a quorum
    ],
)
def test_a_failover_is_only_required_if_any_design_allows_it(
    tmp_path: Path, members: int, effects: Any, is_due: bool
) -> None:
    builder = labeled(members)
    builder.hit(effects, 10, 40)
    assert findings(builder.finish().check(tmp_path)) == ([("no-leader", "failure")] if is_due else [])


def test_missing_a_guessed_deadline_neither_fails_nor_passes(tmp_path: Path) -> None:
    builder = labeled(inferred={"deadline": "--failover-deadline"})
    builder.hit([{"paused": ["n1"]}], 10, 40)
    verdict = builder.finish().check(tmp_path)
    assert (verdict.valid, findings(verdict)) == ("unknown", [("no-leader", "warning")])
    assert "the label role=primary never moved" in verdict.inconclusive[0].message


@pytest.mark.parametrize("is_hit_again", [False, True])
def test_only_a_label_that_moved_after_the_last_failure_proves_a_recovery(tmp_path: Path, is_hit_again: bool) -> None:
    builder = labeled(2, default_faults=True)
    builder.kill("n1", 10, 20)
    builder.promote("n2", 14)
    builder.streams("n1", "n2", 21)
    if is_hit_again:
        builder.hit([{"paused": ["n2"]}], 40, 42)
    verdict = builder.finish().check(tmp_path)
    assert [reason.code for reason in verdict.inconclusive] == (["no-recovery"] if is_hit_again else [])


def test_a_stale_label_is_reported_as_that_and_not_as_two_leaders(tmp_path: Path) -> None:
    builder = labeled()
    builder.kill("n1", 10, 20)
    builder.promote("n2", 14, "n3")
    builder.add("n1", "info", "state", {"role": "LOOKING", "stale_label": True}, at=21)
    verdict = builder.finish().check(tmp_path)
    assert findings(verdict) == [("not-following", "failure")]
    assert "n1 kept the leader's label" in verdict.summary


@pytest.mark.parametrize(("exit_at", "expected"), [(21, []), (40, [("crash", "failure")])])
def test_a_server_may_exit_only_soon_after_a_fault(tmp_path: Path, exit_at: int, expected: Any) -> None:
    builder = labeled()
    builder.hit([{"paused": ["n1"]}], 10, 20)
    builder.idles("n1", 14)
    builder.promote("n2", 14, "n1", "n3")
    builder.add("n1", "info", "stopped", {"how": "exit", "code": 1, "pid": 7}, at=exit_at)
    builder.started("n1", exit_at + 1)
    builder.streams("n1", "n2", exit_at + 2)
    assert findings(builder.finish().check(tmp_path)) == expected


@pytest.mark.parametrize(
    ("code", "line", "is_crash"),
    [(139, "", True), (2, "panic: runtime error: index out of range", True), (2, "panic: lost the lease", False)],
)
def test_no_fault_excuses_a_memory_error(tmp_path: Path, code: int, line: str, is_crash: bool) -> None:
    builder = labeled()
    builder.hit([{"paused": ["n3"]}], 10, 20)
    builder.add("n3", "info", "stopped", {"how": "exit", "code": code, "pid": 7, "last_lines": [line]}, at=21)
    builder.started("n3", 22)
    builder.streams("n3", "n1", 23)
    assert findings(builder.finish().check(tmp_path)) == ([("crash", "failure")] if is_crash else [])
