"""When `leader-history` counts as tested, and which uncertainties keep it from failing a run."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.checker.history_builder import HistoryBuilder
from tests.checker.membership_builder import FOUR, Changes

BEHIND = {"own": [1, 5], "epoch_acks": {"1": [1, 6], "2": [1, 5], "3": [1, 6]}}
"""The evidence of n2, whose log is shorter than those of n1 and n3."""


def outcome(builder: HistoryBuilder, folder: Path) -> tuple[bool | str, set[str]]:
    """Returns the guarantee's verdict, and the codes of its reasons to be inconclusive."""
    (result,) = (result for result in builder.check(folder).results if result.name == "leader-history")
    return result.valid, {reason.code for reason in result.inconclusive}


def lead_while_behind(builder: HistoryBuilder, at: float, is_one_report: bool) -> None:
    """Makes n2 an established leader, in the report that has its evidence or in the next one."""
    builder.state("n2", "LEADING", "discovery", at=at, epoch=2, established=is_one_report, evidence=BEHIND)
    builder.state("n2", "LEADING", "synchronization", at=at + 0.01, epoch=2, established=True)


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        ({}, (True, set())),
        ({"epoch_acks": None}, ("unknown", {"not-tested"})),
        ({"own": None}, ("unknown", {"not-reported"})),
    ],
)
def test_it_passes_only_if_a_leader_reports_both_log_positions(
    evidence: dict[str, Any], expected: tuple[bool | str, set[str]], tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    builder.elect("n3", epoch=1, at=0.5, **evidence)
    builder.end(at=1)
    assert outcome(builder, tmp_path) == expected


def test_a_leader_that_was_never_established_does_not_hide_the_next(tmp_path: Path) -> None:
    builder = HistoryBuilder(3)
    builder.state("n2", "LEADING", "discovery", at=0.5)
    builder.state("n2", at=0.6)
    lead_while_behind(builder, 1, is_one_report=True)
    builder.end(at=2)
    assert outcome(builder, tmp_path) == (False, set())


@pytest.mark.parametrize(
    ("is_one_report", "received", "valid"), [(True, 8, False), (False, 9, False), (False, 8, "unknown")]
)
def test_missing_events_matter_only_to_a_proof_from_two_reports(
    is_one_report: bool, received: int, valid: bool | str, tmp_path: Path
) -> None:
    builder = HistoryBuilder(3)
    lead_while_behind(builder, 1, is_one_report)
    builder.end(at=2, streams={host: {"sent": 9, "received": received} for host in builder.hosts})
    assert outcome(builder, tmp_path)[0] == valid


@pytest.mark.parametrize("is_one_report", [True, False])
@pytest.mark.parametrize(("error_s", "valid"), [(0, False), (1, "unknown")])
def test_a_clock_error_just_before_a_membership_change_leaves_the_quorum_unknown(
    is_one_report: bool, error_s: int, valid: bool | str, tmp_path: Path
) -> None:
    builder = Changes()
    lead_while_behind(builder, 4.5, is_one_report)
    builder.state("n1", at=4.6).time_error = error_s * 10**9
    builder.join("n4", at=5)
    builder.lists(FOUR, FOUR, at=6)
    builder.end(at=7)
    assert outcome(builder, tmp_path)[0] == valid
