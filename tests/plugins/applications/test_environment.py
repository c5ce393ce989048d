"""With an application, the cluster is only the environment: it neither fails the run nor gives it a pass."""

from __future__ import annotations

import contextlib
import io
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.model.levels import WarningPolicy
from onethrone.checker.verdict import check
from onethrone.harness.campaign.jobs import warning_counts
from onethrone.harness.report.build import build
from onethrone.harness.report.conclusion import conclusion
from onethrone.harness.report.outputs.junit import run_junit
from tests.checker.primary_builder import DEADLINES, PrimaryHistoryBuilder
from tests.plugins.applications.reports import failover, rows_of

ENFORCED = {"unjudged": ["epochs", "evidence"]}


def losing_cluster(lost: int | None = None, **run: Any) -> PrimaryHistoryBuilder:
    """The cluster rules out lost writes, and loses 3 of those by Onethrone's own clients."""
    return failover(lost=lost, run=ENFORCED | run, kept=[[1, 6], [15, 61]])


def test_a_violation_by_the_cluster_gets_one_line_and_a_warning(tmp_path: Path) -> None:
    verdict = losing_cluster().check(tmp_path)
    headline, *rows = rows_of(tmp_path, verdict)
    assert headline.startswith("PASSED WITH WARNINGS: api was down for at most 10.0 s")
    assert [row for row in rows if "lost-write" in row] == [
        "Cluster lost writes of Onethrone's own clients [lost-write]"
    ]
    assert {limit.status for limit in verdict.limits} == {"passed"}
    assert build(tmp_path, verdict).opening.why.startswith("api was down")
    assert b"<failure" not in run_junit(tmp_path, verdict)


def test_the_user_can_still_fail_on_the_cluster_or_accept_it(tmp_path: Path) -> None:
    losing_cluster().check(tmp_path)
    headline = "FAILED: the cluster lost 3 of 56 acknowledged writes of Onethrone's own clients"
    assert check(tmp_path, policy=WarningPolicy(fail_on=("lost-write",))).headline == headline
    assert check(tmp_path, policy=WarningPolicy(accept=("lost-write",))).outcome == "passed"
    assert losing_cluster(bounds=DEADLINES | {"lost_writes": 2}).check(tmp_path).headline == headline


def test_only_the_lost_writes_of_the_application_are_counted(tmp_path: Path) -> None:
    verdict = losing_cluster(lost=90).check(tmp_path)
    for text in (conclusion(tmp_path, verdict), verdict.summary):
        assert "1 of 250" in text
        assert "of 56" not in text
    of_cluster = warning_counts.of_run(losing_cluster().check(tmp_path), "other")["lost-write"]
    total = warning_counts.of_run(verdict, "own")["lost-write"] + of_cluster
    assert (total.lost, total.folder) == (1, "own")


def test_uncertainty_about_the_cluster_counts_only_on_request(tmp_path: Path) -> None:
    verdict = failover(run=ENFORCED, kept=[]).check(tmp_path)
    assert verdict.outcome == "passed"
    assert "could not verify durability" in verdict.environment
    assert b"<error" not in run_junit(tmp_path, verdict)
    assert check(tmp_path, policy=WarningPolicy(fail_on=("all",))).outcome == "inconclusive"


@pytest.mark.parametrize(("why", "outcome"), [({"convergence": "a formula"}, "inconclusive"), ({}, "failed")])
def test_a_missed_failover_never_passes_and_fails_only_with_the_users_deadline(
    why: dict[str, str], outcome: str, tmp_path: Path
) -> None:
    verdict = failover(run={"bounds": DEADLINES | {"convergence_s": 1}, "why": why}).check(tmp_path)
    assert verdict.outcome == outcome
    if outcome == "inconclusive":
        assert verdict.inconclusive[0].code == "cluster-unavailable"
        assert {limit.status for limit in verdict.limits} == {"inconclusive"}


def test_the_headline_and_the_table_name_each_failure_even_in_ascii(tmp_path: Path) -> None:
    verdict = failover(repeated=102, rules_out=["duplicate-write"], max_downtime_s=1).check(tmp_path)
    assert verdict.headline.startswith("FAILED: api stored 1 write more than once; api was down for")
    assert [limit.status for limit in verdict.limits] == ["failed", "passed", "failed", "passed"]
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO(), encoding="ascii")):
        rows = rows_of(tmp_path, verdict)
    assert {"ok lost writes 0 of 250 limit 0", "FAIL duplicates 1 limit 0"} <= set(rows)
