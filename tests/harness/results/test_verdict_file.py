"""Whoever reads `results.json` sees the same failures that the checker found."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from onethrone.checker.verdict import check
from onethrone.harness.results import verdict_file
from tests.support.paths import TESTS


@pytest.mark.needs_plugins
def test_a_failure_of_a_guarantee_that_is_not_enforced_stays_a_failure(tmp_path: Path) -> None:
    from onethrone.plugins.serve.catalog import _results_fields

    shutil.copy(TESTS / "snapshots/inputs/histories/same-timeline.jsonl.gz", tmp_path / "history.jsonl.gz")
    verdict, file = check(tmp_path), tmp_path / "results.json"
    assert [(result.name, result.checked) for result in verdict.results if result.violations] == [
        ("unique-leader", False)
    ]
    verdict_file.write(verdict, file)

    saved = verdict_file.read(file)
    assert saved is not None
    assert (saved.violated, saved.violations) == (verdict.violated, verdict.violations)
    assert _results_fields(file.read_bytes())["violations"] == 1
