"""The rules of an installation that need no cluster."""

from __future__ import annotations

import base64

import pytest

from onethrone.harness import UsageError
from onethrone.harness.util import masking
from onethrone.plugins.kubernetes.cluster import manifests, own_pods, preflight, secret_values, startup
from onethrone.plugins.kubernetes.cluster.kubectl import Object


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("db-0.db.prod.svc.cluster.local", "db-0.db.fresh.svc.cluster.local"),
        ("peers:\ndb.prod:2380", "peers:\ndb.fresh:2380"),
        ("db.staging.svc", "db.fresh.svc"),
        ("other-db.prod.svc", "other-db.prod.svc"),
        ("db.prod.example.com db.conf prod", "db.prod.example.com db.conf prod"),
    ],
)
def test_only_the_dns_names_of_the_manifests_own_services_move(written: str, expected: str) -> None:
    service = {"kind": "Service", "metadata": {"name": "db", "namespace": "prod", "annotations": {"a": written}}}
    [moved] = manifests.moved([{"kind": "Namespace", "metadata": {"name": "prod"}}, service], "fresh")
    assert moved["metadata"] == {"name": "db", "namespace": "fresh", "annotations": {"a": expected}}


def test_a_binding_follows_its_own_service_account() -> None:
    subjects = [{"name": "db", "namespace": "default"}, {"name": "prometheus", "namespace": "monitoring"}]
    binding = {"kind": "ClusterRoleBinding", "metadata": {"name": "db"}, "subjects": subjects}
    moved, _ = manifests.moved([binding, {"kind": "ServiceAccount", "metadata": {"name": "db"}}], "fresh")
    assert [subject["namespace"] for subject in moved["subjects"]] == ["fresh", "monitoring"]


def node(name: str, ready: str = "True", runtime: str = "containerd://2.1", **spec: object) -> Object:
    status = {"conditions": [{"type": "Ready", "status": ready}], "nodeInfo": {"containerRuntimeVersion": runtime}}
    labels = {"kubernetes.io/os": "linux", "pool": name}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}


NOT_B = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "NotIn", "values": ["b"]}]}]}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, "a b"),
        ({"nodeName": "tainted"}, "a b tainted"),
        ({"nodeSelector": {"pool": "b"}}, "b"),
        ({"tolerations": [{"key": "db", "operator": "Exists"}]}, "a b tainted"),
        ({"tolerations": [{"key": "gpu", "operator": "Exists"}]}, "a b"),
        ({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": NOT_B}}}, "a"),
    ],
)
def test_agents_run_only_where_a_tested_pod_can(spec: Object, expected: str) -> None:
    tainted = node("tainted", taints=[{"key": "db", "effect": "NoSchedule"}])
    chosen = own_pods.agent_nodes([node("a"), node("b"), tainted, node("down", ready="Unknown")], [{"spec": spec}])
    assert [each["metadata"]["name"] for each in chosen] == expected.split()


def test_only_containerd_is_accepted() -> None:
    with pytest.raises(UsageError, match="the node b uses cri-o"):
        preflight.check_runtime([node("a"), node("b", runtime="cri-o://1.33")])


@pytest.mark.parametrize(
    ("change", "message"),
    [({"hostPID": True}, "hostPID"), ({"hostNetwork": True}, "hostNetwork"), ({"containers": []}, "no container")],
)
def test_untestable_pods_are_refused(change: Object, message: str) -> None:
    pod: Object = {"metadata": {"name": "db-0"}, "spec": {"containers": [{"name": "db"}]}}
    startup.check_testable(pod, "db")
    pod["spec"] |= change
    with pytest.raises(UsageError, match=message):
        startup.check_testable(pod, "db")


def test_secrets_are_masked_but_names_and_settings_are_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masking, "_masks", [masking.Mask(())])
    plain = {"db.conf": "appendonly yes\nrequirepass tiger\n", "seed": "orders-db", "password": "postgres"}
    data = {"token": base64.b64encode(b"hunter2").decode(), "binary": "/w=="}
    secret_values.hide([{"kind": "Secret", "metadata": {"name": "orders-db"}, "stringData": plain, "data": data}])
    assert masking.masked("tiger hunter2") == "***** *******"
    assert "*" not in masking.masked("postgres on orders-db-0: appendonly yes")
