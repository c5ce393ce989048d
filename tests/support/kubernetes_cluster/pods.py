"""Describes simple pods for tests, and waits for pods."""

from __future__ import annotations

from typing import Any

from tests.support.kubernetes_cluster import Cluster

WAIT_S = 180


def idle_pod(name: str, container: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Returns a pod that only sleeps, with these additions to its container and its spec."""
    idle = {"name": "main", "image": "lab.invalid/busybox", "imagePullPolicy": "IfNotPresent", "args": ["sleep", "1h"]}
    spec |= {"containers": [idle | container], "terminationGracePeriodSeconds": 1}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def wait_until_ready(namespace: Cluster, *pods: str) -> None:
    for pod in pods:
        namespace.wait_until_created(f"pod/{pod}")
        namespace.kubectl("wait", f"pod/{pod}", "--for=condition=Ready", f"--timeout={WAIT_S}s")
