"""What the checkers accept, everything else that reads a history accepts too, and it keeps groups apart."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.campaign.jobs import coverage
from onethrone.harness.cli.report import report
from onethrone.harness.report.build import build
from onethrone.harness.report.explanation import explanation_of
from onethrone.harness.runs.live_view.status import RunStatus
from tests.checker.many_groups import HOSTS
from tests.checker.random_histories import random_history
from tests.support.group_histories import led, together


@pytest.mark.needs_plugins
@pytest.mark.slow
def test_reports_exports_coverage_and_failover_read_every_kind_of_op(tmp_path: Path) -> None:
    from onethrone.plugins.failover_times.rounds import rounds_of

    path, kinds = tmp_path / "history.jsonl", set[str]()
    for seed in range(60):
        random_history(seed).write(path)
        kinds.update(op.f for op in read(path))
        build(path, check(path))
        coverage.read_history(path)
        rounds_of(read(path))
        assert CliRunner().invoke(report, ["--to", "edn", str(path)], catch_exceptions=False).exit_code == 0
    assert kinds >= {"group", "healed", "starved", "recovered", "stored"}


@pytest.fixture
def two_groups(tmp_path: Path) -> Path:
    """n1 leads `orders` until it dies.  `users` has two leaders in one epoch."""
    run = together(orders=led(("n1", 5, 1.0)), users=led(("n2", 1, 2.0), ("n3", 1, 3.0)))
    run.entries[0][2].value["groups"] = {}
    run.drop("phase", at=0)
    for group in ("orders", "users"):
        run.add("controller", "info", "group", {"group": group, "members": HOSTS}, at=0.05)
    run.stopped("n1", at=9.0)
    return run.write(tmp_path / "history.jsonl")


def test_an_explanation_names_the_leaders_of_the_group_that_violated_the_guarantee(two_groups: Path) -> None:
    explanation = explanation_of(read(two_groups), check(two_groups), "unique-leader")
    assert explanation is not None
    assert [line.host for line in explanation.lines if "becomes the leader of epoch 1" in line.text] == ["n2", "n3"]


def test_a_campaign_takes_no_leader_of_one_group_for_that_of_another(two_groups: Path) -> None:
    assert coverage.read_history(two_groups).slowest[0].ms == pytest.approx(1880)


def test_the_live_view_follows_one_group(two_groups: Path) -> None:
    status = RunStatus()
    for op in read(two_groups):
        status.feed(op)
    assert [event.text for event in status.events if event.kind == "leader"] == ["n1 becomes leader in epoch 5"]
    assert status.group == "group orders"
