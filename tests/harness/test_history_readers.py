"""What the checkers accept, everything else that reads a history accepts too."""

from __future__ import annotations

from pathlib import Path

from click.testing import CliRunner

from checker.history import read
from checker.verdict import check
from harness.campaign import coverage
from harness.cli.export import export
from harness.report.build import build
from harness.runs.failover.rounds import rounds_of
from tests.checker.random_histories import random_history


def test_reports_exports_coverage_and_failover_read_every_kind_of_op(tmp_path: Path) -> None:
    path, seen = tmp_path / "history.jsonl", set[str]()
    for seed in range(60):
        random_history(seed).write(path)
        seen.update(op.f for op in read(path))
        build(path, check(path).to_dict())
        coverage.read_history(path)
        rounds_of(read(path))
        for form in ("edn", "perfetto"):
            assert CliRunner().invoke(export, ["--to", form, str(path)], catch_exceptions=False).exit_code == 0
    assert seen >= {"group", "healed", "starved", "recovered", "stored"}
