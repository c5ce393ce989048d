"""Correct deployments pass, and the faults cause the failovers that they should."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone import Run
from onethrone.checker.history import Op
from tests.support.kubernetes_cluster import Cluster
from tests.support.kubernetes_cluster.runs import (
    EXAMPLES,
    SEEDS,
    VARIANTS,
    failover_faults,
    finding_codes,
    report_text,
    run_plan,
)

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("cluster"), pytest.mark.timeout(3600)]


@pytest.fixture(params=[1, 300], ids=["short-backoff", "default-backoff"])
def each_backoff(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[None]:
    cluster.set_max_backoff(request.param)
    yield
    cluster.set_max_backoff(1)


def pod_deletions(run: Run) -> Iterator[tuple[Op, list[Op]]]:
    """Yields each deletion of a pod, with the active partitions that have the same targets."""
    partitions: dict[str, Op] = {}
    for op in run.ops():
        if op.process != "nemesis" or op.type != "ok":
            continue
        if op.value["step"] != "start":
            partitions.pop(op.value["fault"], None)
        elif op.f == "partition":
            partitions[op.value["fault"]] = op
        elif op.f == "delete-pod":
            yield op, [each for each in partitions.values() if each.value["targets"] == op.value["targets"]]


@pytest.mark.usefixtures("each_backoff")
@pytest.mark.parametrize("seed", SEEDS)
def test_etcd_passes_a_default_run_that_deletes_the_leaders_pod(seed: int, tmp_path: Path) -> None:
    """The seeds run in a row on one cluster, so a run that saw the data of an earlier one would fail."""
    run = run_plan(EXAMPLES / "etcd/plan.toml", tmp_path, seed=seed)
    assert run.outcome == "passed"
    assert run.failovers
    assert run.longest_without_write_s is not None, "no client wrote"
    deletions = list(pod_deletions(run))
    assert any(deletion.value["reason"] == "leader" for deletion, _ in deletions)
    assert any(partition.value["reason"] == "leader" for _, active in deletions for partition in active)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("plan", ["patroni/plan.toml", "patroni/by-label.toml", "redis-sentinel/plan.toml"])
def test_a_primary_with_replicas_passes_a_default_run(plan: str, seed: int, tmp_path: Path) -> None:
    """Warnings about the data are expected, because replication is asynchronous."""
    run = run_plan(EXAMPLES / plan, tmp_path, seed=seed)
    assert run.valid is True
    assert run.failovers
    assert finding_codes(run).isdisjoint({"probe-kill", "slow-reconnect"})


def test_a_probe_that_kills_a_paused_server_is_named_without_a_warning(tmp_path: Path) -> None:
    run = run_plan(EXAMPLES / "etcd/plan.toml", tmp_path, schedule="long-pause.toml")
    assert run.outcome == "passed"
    assert re.search(r"liveness probe \(GET :2379/version[^)]*\) killed etcd-\d", report_text(run))


def test_patroni_pods_on_one_node_are_told_apart_and_fail_over(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "patroni-one-node/plan.toml", tmp_path, schedule="primary.toml")
    assert run.valid is True
    first_fault = next(op for op in run.ops() if op.process == "nemesis")
    assert len([change for change in run.elections if change.until <= first_fault.time]) == 1
    assert all(warning.time_s is None or warning.time_s > first_fault.time / 1e9 - 1 for warning in run.warnings)
    assert failover_faults(run) == ["f1", "f2", "f3"]


@pytest.mark.parametrize(("variant", "expected"), [("patroni-one-node", ["f1"]), ("patroni-failsafe", [])])
def test_losing_the_api_server_causes_a_failover_only_without_failsafe_mode(
    variant: str, expected: list[str], tmp_path: Path
) -> None:
    run = run_plan(VARIANTS / variant / "plan.toml", tmp_path, schedule="api-partition.toml")
    assert any(op.f == "partition" and op.type == "ok" for op in run.ops())
    assert not run.violations
    assert not run.uncertainties
    assert failover_faults(run) == expected


@pytest.mark.parametrize("plan", ["plan.toml", "by-label.toml"])
def test_patroni_has_the_same_failovers_as_a_built_in_system_and_by_its_label(plan: str, tmp_path: Path) -> None:
    run = run_plan(EXAMPLES / "patroni" / plan, tmp_path, schedule="two-failovers.toml")
    assert run.valid is True
    assert failover_faults(run) == ["f1", "f2"]
    assert run.failovers == 2


def test_a_partition_separates_the_primary_from_sentinels_in_their_own_pods(tmp_path: Path) -> None:
    run = run_plan(EXAMPLES / "redis-sentinel/plan.toml", tmp_path, schedule="sentinel.toml")
    assert run.valid is True
    assert "f1" in failover_faults(run)


def test_init_containers_sidecars_hooks_and_a_shell_wrapper_pass(tmp_path: Path) -> None:
    assert run_plan(VARIANTS / "etcd-wrapped/plan.toml", tmp_path).outcome == "passed"


@pytest.fixture
def operator(cluster: Cluster) -> Iterator[None]:
    arguments = ["--namespace=test-operator", f"--filename={VARIANTS / 'operator/operator.yaml'}"]
    try:
        cluster.kubectl("apply", *arguments)
        cluster.kubectl("wait", "--namespace=test-operator", "--for=condition=Ready", "pod/operator")
        yield
    finally:
        cluster.kubectl("delete", "--ignore-not-found", *arguments)


@pytest.mark.usefixtures("operator")
def test_an_operator_may_move_the_label_and_delete_pods(tmp_path: Path) -> None:
    run = run_plan(VARIANTS / "operator/plan.toml", tmp_path)
    assert run.outcome == "passed"
    assert "something other than Onethrone deleted" in report_text(run)


@pytest.mark.usefixtures("operator")
def test_a_probe_that_fences_an_isolated_primary_passes(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    run = run_plan(VARIANTS / "fencing-probe/plan.toml", tmp_path)
    output = "".join(capfd.readouterr())
    assert run.outcome == "passed"
    assert "fencing: the primary" in output
    assert "Advice" not in output
