"""Partitions hold between pods that talk through ClusterIP Services, as counted by a sidecar in each pod."""

from __future__ import annotations

import re
import time
from collections import Counter
from pathlib import Path

import pytest

from onethrone.checker.history import Op, read
from tests.support.injectors import wait_for
from tests.support.kubernetes_cluster import Cluster
from tests.support.kubernetes_cluster.runs import (
    ALLOW_CONTEXT,
    COMMAND_DEADLINE_S,
    SCHEDULES,
    VARIANTS,
    started,
)

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("cluster"), pytest.mark.timeout(3600)]

PODS = ("etcd-0", "etcd-1", "etcd-2")
WAIT_S = 180
PLAN = """
system = "etcd"

[kubernetes]
namespace = "{namespace}"
members = "app=etcd"
allow_writes = true
"""

Packets = Counter[tuple[str, str]]
"""Numbers of packets, by source address and receiving pod."""


def received(namespace: Cluster) -> Packets:
    """Returns the peer packets that have reached each pod so far."""
    packets: Packets = Counter()
    for pod in PODS:
        listing = namespace.kubectl("exec", pod, "--container=counter", "--", "nft", "list set ip observer sources")
        for address, count in re.findall(r"([\d.]+) counter packets (\d+)", listing):
            packets[address, pod] = int(count)
    return packets


def received_during(fault: str, history: Path, namespace: Cluster) -> tuple[Op, Packets]:
    """Waits for a fault, and returns its op and the packets that arrived while it was certainly active."""

    def ops(step: str, op_type: str) -> list[Op]:
        steps = [op for op in read(history) if op.process == "nemesis" and op.type == op_type]
        return [op for op in steps if (op.value["fault"], op.value["step"]) == (fault, step)]

    (start,) = wait_for(lambda: history.exists() and ops("start", "ok"), f"{fault} is active", WAIT_S)
    samples: list[Packets] = []
    while not ops("stop", "invoke"):
        assert len(samples) < WAIT_S, f"{fault} does not end"
        samples.append(received(namespace))
        time.sleep(1)
    # The history is written with a short delay, so the last two samples may be from after the fault.
    assert len(samples) >= 4, "the machine is too busy to sample the counters"
    return start, samples[-3] - samples[0]


def test_no_packet_crosses_a_partition(namespace: Cluster, tmp_path: Path) -> None:
    namespace.kubectl("create", f"--kustomize={VARIANTS / 'etcd-packet-counter'}")
    namespace.kubectl("rollout", "status", "statefulset/etcd")
    cluster_ips = {namespace.get(f"service/peer-{pod}")["spec"]["clusterIP"]: pod for pod in PODS}
    senders = cluster_ips | {namespace.get(f"pod/{pod}")["status"]["podIP"]: pod for pod in PODS}
    wait_for(lambda: len(received(namespace)) >= 12, "each pod hears from both addresses of both peers", WAIT_S)
    plan, results = tmp_path / "plan.toml", tmp_path / "results"
    plan.write_text(PLAN.format(namespace=namespace.namespace_name))

    schedule = SCHEDULES / "three-partitions.toml"
    with started("run", f"--plan={plan}", f"--schedule={schedule}", f"--results={results}", ALLOW_CONTEXT) as process:
        for fault in ("f1", "f2", "f3"):
            start, packets = received_during(fault, results / "current/history.jsonl", namespace)
            (target,), shape = start.value["targets"], start.value["shape"]
            print(f"{shape} {target}: {dict(packets)}")
            assert any(address in cluster_ips for address, _ in packets), "the other two pods must keep talking"
            assert any(senders[address] == target for address, _ in packets) is (shape == "deaf")
            assert any(receiver == target for _, receiver in packets) is (shape == "mute")
        assert process.wait(COMMAND_DEADLINE_S) == 0
