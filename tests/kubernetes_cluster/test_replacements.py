"""A host follows its pod to another node, and active faults apply there before the server starts."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone import load
from onethrone.checker.history import Op, read
from onethrone.plugins.kubernetes.cluster.own_pods import ATTACHED_TO
from tests.support.injectors import wait_for
from tests.support.kubernetes_cluster import NODES, Cluster
from tests.support.kubernetes_cluster.runs import ALLOW_CONTEXT, COMMAND_DEADLINE_S, EXAMPLES, run_plan, started

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("cluster"), pytest.mark.timeout(3600)]

WAIT_S = 180
PLAN = 'system = "etcd"\n[kubernetes]\nnamespace = "{namespace}"\nmembers = "app=etcd"\nallow_writes = true\n'
ISOLATE_LEADER = '[[fault]]\ntype = "partition"\ntargets = "leader"\nfor = "60s"\n'


def fault_ops(history: Path, step: str, op_type: str) -> list[Op]:
    ops = read(history) if history.exists() else []
    return [op for op in ops if (op.process, op.type) == ("nemesis", op_type) and op.value["step"] == step]


def install_with_shared_storage(namespace: Cluster) -> None:
    """Installs the example's etcd on a folder that all nodes see, like a network volume."""
    folder = namespace.folder / namespace.namespace_name
    folder.mkdir()
    folder.chmod(0o777)
    listing = namespace.kubectl("apply", "--dry-run=client", "-o=json", f"--filename={EXAMPLES / 'etcd/etcd.yaml'}")
    *services, stateful_set = json.loads(listing)["items"]
    spec = stateful_set["spec"]
    del spec["volumeClaimTemplates"]
    spec["updateStrategy"] = {"type": "OnDelete"}
    spec["template"]["spec"]["volumes"] = [{"name": "data", "hostPath": {"path": str(folder)}}]
    spec["template"]["spec"]["containers"][0]["volumeMounts"][0]["subPathExpr"] = "$(POD)"
    namespace.create(*services, stateful_set)
    namespace.kubectl("wait", "statefulset/etcd", "--for=jsonpath={.status.readyReplicas}=3", f"--timeout={WAIT_S}s")


def move_to_another_node(namespace: Cluster, pod: str) -> str:
    """Deletes a pod behind Onethrone's back, as an eviction would. Returns the node of its replacement."""
    old_node = namespace.get(f"pod/{pod}")["spec"]["nodeName"]
    node = next(node for node in NODES if node != old_node)
    patch = {"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": node}}}}}
    namespace.kubectl("patch", "statefulset/etcd", f"--patch={json.dumps(patch)}")
    namespace.kubectl("delete", "pod", pod)
    return node


def test_an_evicted_pod_stays_isolated_on_its_new_node(namespace: Cluster, tmp_path: Path) -> None:
    install_with_shared_storage(namespace)
    plan, schedule, history = tmp_path / "plan.toml", tmp_path / "faults.toml", tmp_path / "current/history.jsonl"
    plan.write_text(PLAN.format(namespace=namespace.namespace_name))
    schedule.write_text(ISOLATE_LEADER)
    with started("run", f"--plan={plan}", f"--schedule={schedule}", f"--results={tmp_path}", ALLOW_CONTEXT) as process:
        (partition,) = wait_for(lambda: fault_ops(history, "start", "ok"), "the partition is active", WAIT_S)
        (pod,) = partition.value["targets"]
        node = move_to_another_node(namespace, pod)

        def own_log() -> str:
            return namespace.try_kubectl("logs", pod).stdout

        wait_for(lambda: own_log().count("is starting a new election") >= 3, "the new server finds no peer", WAIT_S)
        assert "peer became active" not in own_log()
        assert process.wait(COMMAND_DEADLINE_S) == 0
    assert "peer became active" in own_log()
    run = load((tmp_path / "latest").resolve())
    assert [op.value["node"] for op in run.ops() if op.f == "kubelet" and op.value["event"] == "replaced"] == [node]
    (saved_log,) = run.folder.glob(f"**/{pod}/server.log")
    assert "received signal; shutting down" in saved_log.read_text(), "the old pod's log is missing"
    assert own_log().splitlines()[0] in saved_log.read_text()


def test_a_killed_server_stays_down_for_longer_than_a_file_lease_lasts(tmp_path: Path) -> None:
    run = run_plan(EXAMPLES / "etcd/plan.toml", tmp_path, schedule="long-kill.toml")
    assert run.outcome == "passed"
    history = run.folder / "history.jsonl"
    (start,), (stop,) = fault_ops(history, "start", "ok"), fault_ops(history, "stop", "invoke")
    (pod,) = start.value["targets"]
    during = [op for op in run.ops() if start.time + 1e9 < op.time < stop.time]
    assert not [op for op in during if op.server == pod and op.type == "ok"]
    # Without the hold, the kubelet of the test cluster would start the container every few seconds.
    assert len([op for op in during if (op.process, op.f) == (pod, "stopped")]) <= 1


def test_a_run_ends_at_once_if_it_loses_its_privileged_pods(namespace: Cluster, tmp_path: Path) -> None:
    install_with_shared_storage(namespace)
    plan, schedule, history = tmp_path / "plan.toml", tmp_path / "faults.toml", tmp_path / "current/history.jsonl"
    plan.write_text(PLAN.format(namespace=namespace.namespace_name))
    schedule.write_text(ISOLATE_LEADER.replace("60s", "30m"))
    options = [f"--plan={plan}", f"--schedule={schedule}", f"--results={tmp_path}", "--heal-after=10", ALLOW_CONTEXT]
    with started("run", *options) as process:
        wait_for(lambda: fault_ops(history, "start", "ok"), "the partition is active", WAIT_S)
        for each in namespace.get("namespaces")["items"]:
            if namespace.namespace_name in each["metadata"].get("annotations", {}).get(ATTACHED_TO, ""):
                namespace.kubectl("delete", "pods", "--all", f"--namespace={each['metadata']['name']}")
        assert process.wait(WAIT_S) != 0
    assert load((tmp_path / "latest").resolve()).outcome == "inconclusive"
    namespace.kubectl("exec", "etcd-0", "--", "etcdctl", "endpoint", "health", "--cluster", "--command-timeout=60s")
