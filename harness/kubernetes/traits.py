"""Reads what the schedule generator needs to know from the members' pod specs."""

from __future__ import annotations

from collections.abc import Sequence

from onethrone.harness.kubernetes.kubectl import Object
from onethrone.harness.kubernetes.pods import Pod, containers_of
from onethrone.harness.plan.kubernetes import KubernetesPlan
from onethrone.nemesis.pod_faults import PodTraits

LIVENESS_MAX_S = 210.0
"""The most patient liveness probe that a generated partition outlasts."""
POD_AGE_S = 15.0
"""The part of a probe's initial delay that is assumed to have passed when a partition begins. The real age is not
used, because a seed must always generate the same schedule."""


def traits_of(plan: KubernetesPlan, members: Sequence[Object]) -> PodTraits:
    """Returns the plan's traits, completed from the specs of the member pods."""
    return plan.pod_traits._replace(
        keeps_data=bool(members) and all(_mounts_claim(pod, plan.container) for pod in members),
        liveness_s=max((time_s for time_s in _liveness_times_s(members) if time_s <= LIVENESS_MAX_S), default=0.0),
    )


def notes(plan: KubernetesPlan, members: Sequence[Object]) -> list[str]:
    """Returns a message for each test that a default run leaves out because of the members' pod specs."""
    messages = []
    if (longest_s := max(_liveness_times_s(members), default=0.0)) > LIVENESS_MAX_S:
        messages.append(
            f"a liveness probe takes up to {longest_s:.0f} s to kill a container, which no generated partition "
            "outlasts; to test the probe, write a schedule"
        )
    if plan.namespace and not traits_of(plan, members).keeps_data:
        messages.append(
            "a member has no PersistentVolumeClaim, so deleting its pod could lose data; pods are only deleted if "
            "--faults or your schedule includes delete-pod"
        )
    return messages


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
