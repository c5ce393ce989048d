"""Finds the pods that a plan names, and gives each a host name that is the same in every run.

A StatefulSet's pod keeps its own name, such as etcd-0. A Deployment's pods have random names, so their hosts are
numbered: sentinel-1, sentinel-2. A pod that replaces another one takes over its host name.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace

from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, Object
from onethrone.plugins.kubernetes.plan.schema import API_SERVER, KubernetesPlan

CLIENT_LABEL = "onethrone.invalid/host"
"""The label of Onethrone's own unprivileged pods, on which applications and clients run. Its value is the host name."""
CONTAINERS_FIELD = "containers"
"""The field of a pod's spec. It is unrelated to the kind of host with the same name (`--hosts containers:N`)."""


@dataclass(frozen=True)
class Pod:
    """The identity of a pod.

    Attributes:
        container: The container that runs the server.
        node: The node that the pod is scheduled on, or "" if it has none yet.
        workload: For a pod with a random name, the name of its Deployment or other owner. Otherwise "".
        grace_period_s: How long its containers get to exit when the pod is deleted.
    """

    namespace: str
    name: str
    uid: str
    container: str
    node: str
    addresses: tuple[str, ...]
    workload: str
    grace_period_s: float = 30.0

    @classmethod
    def of(cls, pod: Object, container: str = "") -> Pod:
        """Describes a pod from the API. Without `container`, it uses the pod's default container."""
        metadata, spec = pod["metadata"], pod["spec"]
        labels = metadata.get("labels", {})
        default = metadata.get("annotations", {}).get("kubectl.kubernetes.io/default-container")
        workload = metadata.get("generateName", "").removesuffix(f"{labels.get('pod-template-hash', '')}-")
        return cls(
            namespace=metadata["namespace"],
            name=metadata["name"],
            uid=metadata["uid"],
            container=container or default or containers_of(pod)[0]["name"],
            node=spec.get("nodeName", ""),
            addresses=tuple(entry["ip"] for entry in pod.get("status", {}).get("podIPs", ())),
            workload="" if "statefulset.kubernetes.io/pod-name" in labels else workload.rstrip("-"),
            grace_period_s=spec.get("terminationGracePeriodSeconds", cls.grace_period_s),
        )


def select(kubectl: Kubectl, selector: str) -> list[Object]:
    """Returns the pods that match "SELECTOR" or "NAMESPACE:SELECTOR", except those that are being deleted or done."""
    namespace, _, selector = selector.rpartition(":")
    pods = replace(kubectl, namespace=namespace or kubectl.namespace).get("pods", f"--selector={selector}")["items"]
    return [pod for pod in pods if is_live(pod)]


def containers_of(pod: Object) -> list[Object]:
    """Returns the specs of a pod's containers, without its init containers."""
    return list(pod["spec"][CONTAINERS_FIELD])


def is_live(pod: Object) -> bool:
    """Returns False if the pod is being deleted, or its containers will never run again."""
    has_ended = pod.get("status", {}).get("phase") in ("Succeeded", "Failed")
    return not (has_ended or pod["metadata"].get("deletionTimestamp"))


def by_host(pods: Iterable[Pod]) -> dict[str, Pod]:
    """Returns the pods by their host names."""
    counts: Counter[str] = Counter()
    hosts = {}
    for pod in sorted(pods, key=lambda pod: (len(pod.name), pod.name)):
        counts[pod.workload] += 1
        hosts[f"{pod.workload}-{counts[pod.workload]}" if pod.workload else pod.name] = pod
    return hosts


def members(kubectl: Kubectl, plan: KubernetesPlan) -> dict[str, Pod]:
    """Returns the member pods by host. Raises KubectlFailed."""
    return by_host(Pod.of(pod, plan.container) for pod in select(kubectl, plan.members))


def coordinators(kubectl: Kubectl, plan: KubernetesPlan) -> dict[str, Pod]:
    """Returns the coordinators' pods by host, which includes members with a Sentinel sidecar. Raises KubectlFailed."""
    selectors = [selector for selector in plan.coordinators if selector != API_SERVER]
    return by_host({Pod.of(pod) for selector in selectors for pod in select(kubectl, selector)})


def dns_names(kubectl: Kubectl) -> dict[str, str]:
    """Maps the name of each pod that has a stable DNS name, as in a StatefulSet, to it. Raises KubectlFailed."""
    specs = {pod["metadata"]["name"]: pod["spec"] for pod in kubectl.get("pods")["items"]}
    return {
        name: f"{spec['hostname']}.{spec['subdomain']}.{kubectl.namespace}.svc"
        for name, spec in specs.items()
        if spec.get("hostname") and spec.get("subdomain")
    }


def clients(kubectl: Kubectl) -> dict[str, Pod]:
    """Returns Onethrone's own unprivileged pods by host. Raises KubectlFailed."""
    return {pod["metadata"]["labels"][CLIENT_LABEL]: Pod.of(pod) for pod in select(kubectl, CLIENT_LABEL)}
