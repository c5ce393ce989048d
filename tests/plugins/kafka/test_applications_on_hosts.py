"""The programs in examples/kafka/applications get the right verdicts on real Kafka (docs/kafka.md)."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.plugins.applications.checker.verdict_part import summaries_of
from tests.support.lab_runs import run_and_check, uncertain_reasons
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.kafka, pytest.mark.timeout(1300)]
EXAMPLES = ROOT / "examples/kafka"


def run(folder: Path, applications: list[str], schedule: str = "") -> Verdict:
    programs = shutil.copytree(EXAMPLES / "applications", folder / "programs", ignore=shutil.ignore_patterns("target"))
    if any(name.startswith("java") for name in applications):
        subprocess.run(["mvn", "-q", "dependency:copy-dependencies"], cwd=programs, check=True, timeout=300)
    options = [f"--application {programs}/{name}.toml" for name in applications]
    if schedule:
        options.append(f"--schedule {EXAMPLES}/{schedule}.toml")
    verdict = run_and_check(folder / "results", f"run --system kafka --set controllers=1 {' '.join(options)}")
    assert not uncertain_reasons(verdict)
    return verdict


def test_consumers_that_commit_first_fail_for_lost_writes(tmp_path: Path) -> None:
    verdict = run(tmp_path, ["java-commit-first", "python-commit-first"])
    assert {violation.code for violation in verdict.violations} == {"lost-write"}
    assert [set(summary.lost_by) for summary in summaries_of(verdict)] == [{"application"}, {"application"}]


def test_consumers_that_store_first_pass(tmp_path: Path) -> None:
    verdict = run(tmp_path, ["java-store-first", "python-store-first"])
    assert verdict.valid is True
    assert verdict.scenarios["killed-application"].reached
    assert [summary.lost for summary in summaries_of(verdict)] == [0, 0]


def test_lost_replies_cause_duplicates_unless_the_producer_is_idempotent(tmp_path: Path) -> None:
    verdict = run(tmp_path, ["plain", "idempotent"], "lost-replies")
    summaries = {summary.name: summary for summary in summaries_of(verdict)}
    assert verdict.valid is True
    assert summaries["plain"].duplicated
    assert summaries["idempotent"].duplicated == 0


def test_a_leader_that_only_loses_its_clients_is_not_replaced(tmp_path: Path) -> None:
    verdict = run(tmp_path, ["idempotent"], "leader-without-clients")
    (summary,) = summaries_of(verdict)
    assert verdict.valid is True
    assert summary.lost == 0
    longest = max(summary.outages, key=lambda outage: outage.until - outage.since)
    assert not longest.is_failover
    assert longest.until - longest.since > 35e9  # the fault lasts 36 s
