"""A cluster that its own manifests keep down fails with the reason. A slow or broken Kubernetes does not fail it."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.live.certain_failures import certain_failures
from onethrone.checker.live.watch import ConvergenceWatch
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.explanation import explanation_of
from tests.checker.history_builder import HistoryBuilder, partition
from tests.checker.pod_histories import LIVENESS, PANIC, checked, cluster, exited, killed, kubelet, returns, stops

HOSTS = ["n1", "n2", "n3"]


def all_deleted(*, is_ordered: bool = False, were_ready: str = "n1 n2 n3") -> HistoryBuilder:
    builder = cluster()
    builder.fault("f3", "delete-pod", [{"down": HOSTS}], 10, 12, hosts=HOSTS)
    for number, host in enumerate(HOSTS):
        kubelet(builder, "ready" if host in were_ready else "not-ready", 0.01, host)
        kubelet(builder, "deleted", 10, host, created_after=HOSTS[:number] if is_ordered else [])
        stops(builder, 10.01, "stop", host)
        kubelet(builder, "not-ready", 11, host)
    return builder


def starts(builder: HistoryBuilder, at: float, host: str = "n1") -> None:
    kubelet(builder, "started", at, host)
    builder.started(host, at + 0.1)
    builder.state(host, at=at + 0.2)


def explained(builder: HistoryBuilder, verdict: Verdict) -> str:
    return str(explanation_of(builder.ops, verdict))


def awaited(builder: HistoryBuilder, now_s: int) -> list[str]:
    watch = ConvergenceWatch(detect_s=0.2)
    watch.feed(builder.ops)
    restarts = watch.awaited_restarts(now_s * 10**9)
    return restarts.hosts if restarts else []


@pytest.mark.parametrize(
    ("is_ordered", "first_pod", "end_s", "outcome"),
    [
        (True, "runs", 400, "failed"),
        (True, "runs", 200, "inconclusive"),
        (True, "is ready", 400, "inconclusive"),
        (True, "has no image", 400, "inconclusive"),
        (False, "runs", 400, "inconclusive"),
    ],
)
def test_pods_that_are_never_recreated(
    tmp_path: Path, is_ordered: bool, first_pod: str, end_s: int, outcome: str
) -> None:
    builder = all_deleted(is_ordered=is_ordered)
    kubelet(builder, "replaced", 13)
    if first_pod != "has no image":
        starts(builder, 14)
    if first_pod == "is ready":
        kubelet(builder, "ready", 15)
    assert bool(certain_failures(builder.ops, end_s * 10**9)) == (outcome == "failed")
    verdict = checked(builder, tmp_path, end_s)
    assert verdict.outcome == outcome
    assert ("OrderedReady waited for n1" in explained(builder, verdict)) == (outcome == "failed")


@pytest.mark.parametrize(("reason", "outcome"), [("Init", "failed"), ("Unschedulable", "inconclusive")])
def test_init_containers_that_wait_for_each_other(tmp_path: Path, reason: str, outcome: str) -> None:
    builder = all_deleted()
    for host in HOSTS:
        kubelet(builder, "waiting", 14, host, reason=reason if host == "n3" else "Init")
    assert checked(builder, tmp_path, 400).outcome == outcome


@pytest.mark.parametrize(("is_isolated", "now_s", "pods"), [(True, 20, ["n1"]), (True, 60, []), (False, 60, ["n1"])])
def test_an_isolated_init_container_gets_only_a_short_wait(is_isolated: bool, now_s: int, pods: list[str]) -> None:
    builder = killed()
    builder.fault("f4", "partition", partition("n1", "n2 n3"), 9, None if is_isolated else 13)
    kubelet(builder, "waiting", 14, reason="Init")
    assert awaited(builder, now_s) == pods


@pytest.mark.parametrize(
    ("were_ready", "are_ready", "outcome"),
    [
        ("n1 n2 n3", "", "failed"),
        ("n1 n2 n3", "n2", "warnings"),
        ("n1 n2 n3", "n1 n2 n3", "passed"),
        ("n2", "n2", "passed"),
    ],
)
def test_pods_must_become_ready_again(tmp_path: Path, were_ready: str, are_ready: str, outcome: str) -> None:
    builder = all_deleted(were_ready=were_ready)
    starts(builder, 14, "n2")
    builder.lead("n2", 3, at=14.3)
    for host in ("n1", "n3"):
        returns(builder, 14, host, epoch=3)
    for host in are_ready.split():
        kubelet(builder, "ready", 100, host)
    assert bool(awaited(builder, 200)) == (outcome != "passed")
    assert not awaited(builder, 400)
    assert checked(builder, tmp_path, 400).outcome == outcome


@pytest.mark.parametrize(
    ("kills_at", "recovers", "outcome"),
    [([30, 60, 100], False, "failed"), ([30, 60, 100], True, "inconclusive"), ([30, 60], False, "inconclusive")],
)
def test_a_probe_that_keeps_killing(tmp_path: Path, kills_at: list[int], recovers: bool, outcome: str) -> None:
    builder = killed()
    for at in kills_at:
        kubelet(builder, "started", at - 6)
        kubelet(builder, "killing", at, probe=LIVENESS)
        stops(builder, at + 1)
    if recovers:
        returns(builder, 150)
    verdict = checked(builder, tmp_path)
    assert verdict.outcome == outcome
    assert "liveness probe (GET :2379/health" in explained(builder, verdict)


@pytest.mark.parametrize("dns_needs_ready", [True, False])
def test_a_failed_start_is_linked_to_a_name_that_needs_readiness(tmp_path: Path, dns_needs_ready: bool) -> None:
    builder = killed()
    kubelet(builder, "replaced", 11, volumes={"/data": "persistentVolumeClaim"}, dns_needs_ready=dns_needs_ready)
    for at in (14, 25, 45, 85):
        exited(builder, at, 1, ["no such host"])
    assert ("publishNotReadyAddresses" in explained(builder, checked(builder, tmp_path))) == dns_needs_ready


@pytest.mark.parametrize("is_replaced", [True, False])
def test_a_crash_in_a_new_pod_names_the_folders_that_it_kept(tmp_path: Path, is_replaced: bool) -> None:
    builder = killed()
    if is_replaced:
        kubelet(builder, "replaced", 11, volumes={"/data": "emptyDir", "/srv": "persistentVolumeClaim"})
    exited(builder, 14, 2, PANIC)
    assert ("keeps only /srv." in explained(builder, checked(builder, tmp_path))) == is_replaced
