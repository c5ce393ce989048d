"""What keeps a pod from starting is read from its StatefulSet, its Service and its status."""

from __future__ import annotations

import pytest

from onethrone.plugins.kubernetes.cluster.kubectl import Object
from onethrone.plugins.kubernetes.cluster.start_rules import StartRules, rules_of, unfinished_init_container


@pytest.mark.parametrize(
    ("policy", "publishes", "expected"),
    [("OrderedReady", False, StartRules(("db-0", "db-1"), dns_needs_ready=True)), ("Parallel", True, StartRules())],
)
def test_the_rules_of_a_stateful_set(policy: str, publishes: bool, expected: StartRules) -> None:
    owner = {"kind": "StatefulSet", "name": "db"}
    pod = {"metadata": {"name": "db-2", "ownerReferences": [owner]}, "spec": {"subdomain": "db"}}
    objects = [
        {"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {"podManagementPolicy": policy}},
        {"kind": "Service", "metadata": {"name": "db"}, "spec": {"publishNotReadyAddresses": publishes}},
    ]
    assert rules_of(pod, objects) == expected


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"running": {}}, "join"),
        ({"terminated": {"exitCode": 1}}, "join"),
        ({"waiting": {"reason": "CrashLoopBackOff"}}, "join"),
        ({"waiting": {"reason": "ImagePullBackOff"}}, None),
        ({"terminated": {"exitCode": 0}}, None),
    ],
)
def test_an_init_container_after_a_sidecar(state: Object, expected: str | None) -> None:
    spec = {"initContainers": [{"name": "proxy", "restartPolicy": "Always"}, {"name": "join"}]}
    statuses = [{"name": "proxy", "started": True, "state": {"running": {}}}, {"name": "join", "state": state}]
    assert unfinished_init_container({"spec": spec, "status": {"initContainerStatuses": statuses}}) == expected
