"""Reads what the schedule generator needs to know from the pods' specs.

In the user's own namespace, a default run must not delete or kill anything that nothing will bring back. So it leaves
out each fault type from which a pod might not recover, and says why. These are the `spared` fault types.
"""

from __future__ import annotations

from collections.abc import Sequence

from onethrone.errors import UsageError
from onethrone.harness.plan.schema import Plan
from onethrone.plugins.kubernetes.cluster.kubectl import Object
from onethrone.plugins.kubernetes.cluster.pods import Pod, containers_of
from onethrone.plugins.kubernetes.nemesis.pod_faults import DELETE_POD, PodTraits
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan, kubernetes_of

LIVENESS_MAX_S = 210.0
"""The most patient liveness probe that a generated partition outlasts."""
POD_AGE_S = 15.0
"""The part of a probe's initial delay that is assumed to have passed when a partition begins. The real age is not
used, because a seed must always generate the same schedule."""
_RECREATING_CONTROLLERS = (
    ("apps/v1", "StatefulSet"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "DaemonSet"),
    ("v1", "ReplicationController"),
)
"""The owners that always replace a deleted pod. A Job may give up, and an operator may not even be running."""


def traits_of(plan: KubernetesPlan, members: Sequence[Object], tested: Sequence[Object]) -> PodTraits:
    """Returns the plan's traits, completed from the specs of the pods. `tested` has the members and coordinators."""
    return plan.pod_traits._replace(
        spared=tuple(_spared(plan, members, tested)),
        liveness_s=max((time_s for time_s in _liveness_times_s(members) if time_s <= LIVENESS_MAX_S), default=0.0),
    )


def notes(plan: KubernetesPlan, members: Sequence[Object], tested: Sequence[Object]) -> list[str]:
    """Returns a message for each test that a default run leaves out because of the pods' specs."""
    messages = []
    if (longest_s := max(_liveness_times_s(members), default=0.0)) > LIVENESS_MAX_S:
        messages.append(
            f"a liveness probe takes up to {longest_s:.0f} s to kill a container, which no generated partition "
            "outlasts; to test the probe, write a schedule"
        )
    for fault_type, why in _spared(plan, members, tested).items():
        messages.append(f"{why}; {fault_type} is only used if --faults or your schedule includes it")
    return messages


def check_default_faults(plan: Plan, tested: Sequence[Object]) -> None:
    """Raises UsageError if any default fault could end one of the user's own containers for good.

    Leaving out `kill` is not enough if a pause or a partition is bound to end the container too.
    """
    if plan.nemesis.faults or plan.nemesis.schedule:
        return
    for pod in tested:
        for container in containers_of(pod):
            has_probe = bool(container.get("livenessProbe"))
            if _restart_policy(pod, container) == "Never" and (has_probe or kubernetes_of(plan).leader_lease):
                risk = "its liveness probe may kill it" if has_probe else "it may exit when it loses the Lease"
                raise UsageError(
                    f"the pod {pod['metadata']['name']} has restartPolicy: Never, and during a fault, {risk}",
                    remedy="Set restartPolicy: Always, or accept that risk by choosing the fault types with --faults.",
                )


def _spared(plan: KubernetesPlan, members: Sequence[Object], tested: Sequence[Object]) -> dict[str, str]:
    """Maps each fault type that could do lasting damage in the user's own namespace to the reason."""
    if not plan.namespace:
        return {}
    reasons: dict[str, str] = {}
    for pod in members:  # a generated schedule deletes no other pod
        if why := _why_not_delete(pod, plan.container):
            reasons.setdefault(DELETE_POD, why)
    for pod in tested:
        for container in containers_of(pod):
            if (policy := _restart_policy(pod, container)) != "Always":
                why = f"{pod['metadata']['name']} has restartPolicy: {policy}, so a killed server might stay down"
                reasons.setdefault("kill", why)
    return reasons


def _why_not_delete(pod: Object, container: str) -> str | None:
    """Says why the pod might not come back with its data after a deletion, or returns None if it would."""
    name = pod["metadata"]["name"]
    owner = next((each for each in pod["metadata"].get("ownerReferences", ()) if each.get("controller")), None)
    if owner is None:
        return f"{name} has no controller, so nothing would create it again after a deletion"
    if (owner["apiVersion"], owner["kind"]) not in _RECREATING_CONTROLLERS:
        return f"{name} belongs to {owner['kind']}/{owner['name']}, which might not create it again after a deletion"
    if not _mounts_claim(pod, container):
        return f"{name} has no PersistentVolumeClaim, so deleting the pod could lose data"
    return None


def _restart_policy(pod: Object, container: Object) -> str:
    return str(container.get("restartPolicy") or pod["spec"].get("restartPolicy", "Always"))


def _liveness_times_s(pods: Sequence[Object]) -> list[float]:
    """Returns the seconds that each liveness probe may need to kill an unhealthy container, including sidecars."""
    times_s = []
    for pod in pods:
        for container in (*containers_of(pod), *pod["spec"].get("initContainers", ())):
            if probe := container.get("livenessProbe"):
                timeout_s = probe.get("timeoutSeconds", 1)
                failures_s = probe.get("failureThreshold", 3) * max(probe.get("periodSeconds", 10), timeout_s)
                times_s.append(max(0.0, probe.get("initialDelaySeconds", 0) - POD_AGE_S) + failures_s + timeout_s)
    return times_s


def _mounts_claim(pod: Object, container: str) -> bool:
    """Returns True if the server's container can write to a PersistentVolumeClaim."""
    spec, name = pod["spec"], Pod.of(pod, container).container
    claims = {volume["name"] for volume in spec.get("volumes", ()) if "persistentVolumeClaim" in volume}
    mounts = [mount for each in containers_of(pod) if each["name"] == name for mount in each.get("volumeMounts", ())]
    return any(mount["name"] in claims and not mount.get("readOnly") for mount in mounts)
