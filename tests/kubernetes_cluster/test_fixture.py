"""The test cluster behaves like a user's cluster in the ways that matter to a failover, and leaves nothing behind."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.injectors import wait_for
from tests.support.kubernetes_cluster import NODES, Cluster
from tests.support.kubernetes_cluster.pods import idle_pod, wait_until_ready
from tests.support.paths import ROOT

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(900)]

WAIT_S = 180

OWNER = """
from tests.support.kubernetes_cluster import running
with running() as cluster:
    print(cluster.folder, flush=True)
    input()
"""


def processes_in(user_namespace: int) -> list[str]:
    """Returns the IDs of the processes in the user namespace that this file descriptor refers to."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has exited, or belongs to another user
            is_inside = os.path.samestat((process / "ns/user").stat(), os.fstat(user_namespace))
            if is_inside and (process / "cmdline").read_bytes():  # a zombie has no command line
                pids.append(process.name)
    return pids


def test_no_process_or_file_is_left_after_the_owner_is_killed() -> None:
    command = [sys.executable, "-c", OWNER]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout is not None
        cluster = Cluster(Path(owner.stdout.readline().strip()))
        cluster.wait_until_created("serviceaccount/default")
        cluster.create(idle_pod("idle", {"image": "lab.invalid/pause"}))
        wait_until_ready(cluster, "idle")
        supervisor = int(subprocess.check_output(["pgrep", "--parent", str(owner.pid)], timeout=WAIT_S))
        with open(f"/proc/{supervisor}/ns/user", "rb") as user_namespace:
            assert len(processes_in(user_namespace.fileno())) > 3 * len(NODES)
            owner.kill()
            wait_for(lambda: not processes_in(user_namespace.fileno()), "all processes have exited", WAIT_S)
    assert not cluster.folder.exists()


def test_deleted_pods_come_back_with_new_addresses_and_their_data(namespace: Cluster) -> None:
    def etcdctl(*arguments: str) -> str:
        command = ["exec", "etcd-0", "--", "etcdctl", "--endpoints=client:2379", *arguments]
        return str(wait_for(lambda: namespace.try_kubectl(*command).stdout, "etcd answers through its Service", WAIT_S))

    def addresses() -> set[str]:
        wait_until_ready(namespace, "etcd-0", "etcd-1", "etcd-2")
        pods = namespace.get("pods")["items"]
        assert {pod["spec"]["nodeName"] for pod in pods} == set(NODES)
        return {pod["status"]["podIP"] for pod in pods}

    namespace.kubectl("create", f"--filename={ROOT / 'examples/kubernetes/etcd/etcd.yaml'}")
    before = addresses()
    etcdctl("put", "color", "green")
    namespace.kubectl("delete", "pods", "--all")
    assert addresses().isdisjoint(before)
    assert '"green"' in etcdctl("get", "color", "--write-out=fields")


def test_a_failing_liveness_probe_restarts_the_container(namespace: Cluster) -> None:
    def last_exit() -> Any:
        statuses = namespace.get("pod/unhealthy")["status"].get("containerStatuses")
        return statuses and statuses[0]["lastState"].get("terminated")

    namespace.create(idle_pod("unhealthy", {"livenessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1}}))
    assert wait_for(last_exit, "the kubelet has killed the container", WAIT_S)["exitCode"] == 137
    wait_for(lambda: "failed liveness probe" in namespace.kubectl("get", "events"), "an event names the probe", WAIT_S)


def test_a_privileged_pod_can_enter_the_network_of_another_pod_on_its_node(namespace: Cluster) -> None:
    namespace.create(
        idle_pod("member", {"args": ["sleep", "12345"]}, nodeName="n2"),
        idle_pod("agent", {"securityContext": {"privileged": True}}, nodeName="n2", hostPID=True),
    )
    wait_until_ready(namespace, "member", "agent")
    processes = namespace.kubectl("exec", "agent", "--", "ps", "-o", "pid,args").splitlines()
    (pid,) = (line.split()[0] for line in processes if line.endswith("sleep 12345"))
    interfaces = namespace.kubectl("exec", "agent", "--", "nsenter", "-t", pid, "-n", "ip", "address")
    assert f"inet {namespace.get('pod/member')['status']['podIP']}/" in interfaces
