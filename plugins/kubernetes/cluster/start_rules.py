"""Reads the settings that can keep a deleted pod from coming back, so that a finding can name them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from onethrone.plugins.kubernetes.cluster.kubectl import Object


class StartRules(NamedTuple):
    """What a pod's StatefulSet and Service require of its replacement. `KubeletOp` describes the fields."""

    created_after: tuple[str, ...] = ()
    dns_needs_ready: bool = False


def rules_of(pod: Object, objects: Sequence[Object]) -> StartRules:
    """Returns the rules of a pod, given the StatefulSets and Services of its namespace."""
    specs = {(one["kind"], one["metadata"]["name"]): one["spec"] for one in objects}
    created_after: tuple[str, ...] = ()
    for owner in pod["metadata"].get("ownerReferences", ()):
        spec = specs.get((owner["kind"], owner["name"]), {})
        if spec.get("podManagementPolicy") == "OrderedReady":
            first, own = spec.get("ordinals", {}).get("start", 0), int(pod["metadata"]["name"].rpartition("-")[2])
            created_after = tuple(f"{owner['name']}-{ordinal}" for ordinal in range(first, own))
    service = specs.get(("Service", pod["spec"].get("subdomain")))
    return StartRules(created_after, service is not None and not service.get("publishNotReadyAddresses"))


def unfinished_init_container(pod: Object) -> str | None:
    """Returns the init container that the pod waits for, if it runs or keeps failing. An image pull does not count."""
    sidecars = {one["name"] for one in pod["spec"].get("initContainers", ()) if one.get("restartPolicy") == "Always"}
    for status in pod["status"].get("initContainerStatuses", ()):
        state = status.get("state", {})
        if status["name"] in sidecars:
            is_done = status.get("started")
        else:
            is_done = state.get("terminated", {}).get("exitCode") == 0
        if not is_done:
            has_run = "waiting" not in state or state["waiting"].get("reason") == "CrashLoopBackOff"
            return status["name"] if has_run else None
    return None
