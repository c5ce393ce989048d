"""A toy whose members change, with and without a bug that lets two disjoint majorities form."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict, check
from tests.checker.comparison import compare_file
from tests.harness.systems.runs import run

pytestmark = [pytest.mark.lab, pytest.mark.members]


def run_and_check(folder: Path, bug: str, code: int) -> Verdict:
    """The verdict of a run, with which the referee agrees."""
    files = ("--system", "tests/toys/growing.toml", "--schedule", "tests/toys/two-majorities.toml")
    history = Path(run(folder, code, *files, "--set", f"bug={bug}")["run"]) / "history.jsonl"
    assert compare_file(history)[1] == []
    return check(history)


def test_without_the_bug_both_changes_are_decided_and_the_run_passes(tmp_path: Path) -> None:
    assert run_and_check(tmp_path, "none", 0).counts["changes"]["decided"] == 2


def test_with_the_bug_each_majority_elects_a_leader_of_the_same_term(tmp_path: Path) -> None:
    verdict = run_and_check(tmp_path, "same-term", 1)
    codes = {violation.code for result in verdict.results if result.checked for violation in result.violations}
    assert codes - {"no-leader"} == {"two-leaders"}  # two leaders of one term may outlast the partition
