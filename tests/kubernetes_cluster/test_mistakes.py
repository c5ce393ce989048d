"""Runs on Kubernetes expose deployment mistakes and server bugs.

The controls of the deployment mistakes are the default runs in `test_correct_clusters.py`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.kubernetes_cluster import Cluster, suite_images
from tests.support.kubernetes_cluster.runs import (
    VARIANTS,
    finding_codes,
    report_text,
    run_plan,
)

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("cluster"), pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def kv_image(cluster: Cluster) -> None:
    cluster.load(suite_images.planted_bugs())


@pytest.mark.parametrize("schedule", [None, "long-partition.toml"], ids=["default", "long-partition"])
def test_a_liveness_probe_that_needs_a_quorum_is_a_warning(schedule: str | None, tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "etcd-quorum-probe/plan.toml", tmp_path, schedule=schedule)
    assert run.outcome == "warnings"
    assert finding_codes(run) == {"probe-kill"}
    assert "liveness probe (GET :2379/health" in run.warnings[0].message
    assert "liveness probe (GET :2379/health" in report_text(run)


def test_a_probe_kill_whose_event_the_kubelet_dropped_is_not_a_crash(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "etcd-hasty-probe/plan.toml", tmp_path, schedule="many-probe-kills.toml")
    assert run.outcome == "warnings"
    values = [op.value for op in run.ops() if op.f == "kubelet"]
    announced = [value for value in values if value["event"] == "killing"]
    counted = [value for value in values if value.get("failures")]
    assert len(counted) > len(announced) > 0


def test_data_on_an_empty_dir_fails_a_default_run(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "etcd-empty-dir/plan.toml", tmp_path)
    assert run.outcome == "failed"
    assert "with nothing in /data (emptyDir), because it has no PersistentVolumeClaim" in report_text(run)


@pytest.mark.parametrize("plan", ["plan.toml", "by-label.toml"])
def test_a_default_run_reports_a_service_that_sends_writes_to_a_demoted_primary(plan: str, tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "patroni-stale-service" / plan, tmp_path)
    assert not finding_codes(run).isdisjoint({"application-downtime", "application-errors"})


def test_a_server_that_crashes_by_itself_fails_the_run_with_its_exit_code(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "etcd-crash/plan.toml", tmp_path, schedule="unrelated-pause.toml")
    (crash,) = run.violations
    assert list(crash.servers) == ["etcd-1"]
    assert "exited with status 42" in crash.message


@pytest.mark.usefixtures("kv_image")
@pytest.mark.parametrize(("bug", "code"), [("acks-before-commit", "lost-write"), ("reads-locally", "stale-read")])
def test_a_default_run_finds_a_planted_bug(bug: str, code: str, tmp_path: Path) -> None:
    run = run_plan(VARIANTS / f"kv-{bug}/plan.toml", tmp_path)
    assert code in {violation.code for violation in run.violations}


@pytest.mark.usefixtures("kv_image")
def test_the_same_server_passes_without_a_planted_bug(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "kv/plan.toml", tmp_path)
    assert run.outcome == "passed"
    assert run.failovers


@pytest.mark.parametrize(
    ("variant", "reason"),
    [
        ("etcd-ordered-ready", "OrderedReady waited for etcd-0"),
        ("etcd-ready-dns", "publishNotReadyAddresses"),
        ("etcd-probe-loop", "Give the server enough time with a startup probe"),
        ("etcd-wrong-mount", "which keeps only /var/lib/etcd"),
    ],
)
def test_manifests_that_prevent_a_recovery_fail_with_the_reason(variant: str, reason: str, tmp_path: Path) -> None:
    run = run_plan(VARIANTS / variant / "plan.toml", tmp_path)
    assert run.outcome == "failed"
    assert reason in report_text(run)
