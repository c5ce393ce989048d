"""Checks the plan's `coordinators` against the DCS or the Sentinels that the servers really use.

A partition that leaves the primary connected to its coordinators causes no failover, and would pass without testing
anything. So a run is refused unless all of them are among its hosts.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from onethrone.errors import UsageError
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, Object
from onethrone.plugins.kubernetes.cluster.pods import Pod, is_live
from onethrone.plugins.kubernetes.plan.schema import API_SERVER, KubernetesPlan

WHERE = "[kubernetes] coordinators"
_NO_FAILOVER = "so isolating the primary would cause no failover"
_PER_POD_LABELS = ("pod-name", "pod-index", "-hash")
"""The endings of the labels that Kubernetes adds, which differ between pods or between installations."""


def pods_at(kubectl: Kubectl, plan: KubernetesPlan, addresses: Collection[str]) -> list[Object]:
    """Returns the pods in the plan's namespaces that have one of the addresses, or whose Service has one of them."""
    found = []
    for namespace in {entry.rpartition(":")[0] or kubectl.namespace for entry in ("", *plan.coordinators)}:
        items = replace(kubectl, namespace=namespace).get("pods,services")["items"]
        services = [item["spec"] for item in items if {*item["spec"].get("clusterIPs", ())} & {*addresses}]
        selectors = [service["selector"] for service in services if service.get("selector")]
        for pod in (item for item in items if item["kind"] == "Pod" and is_live(item)):
            labels = pod["metadata"].get("labels", {}).items()
            if {*Pod.of(pod).addresses} & {*addresses} or any(selector.items() <= labels for selector in selectors):
                found.append(pod)
    return found


def hosts_of(name: str, pods: Collection[Object], addresses: Mapping[str, Collection[str]]) -> list[str]:
    """Returns the hosts of `pods`, which the servers use as their coordinator `name`. `addresses` is by host.

    Raises UsageError if there is no pod, or if a pod is not a host of the run.
    """
    problem = f"the servers rely on {name} for failover, but it is not listed, {_NO_FAILOVER}"
    if name == API_SERVER:
        raise UsageError(problem, where=WHERE, remedy=f'Add "{API_SERVER}" to `coordinators`.')
    if not pods:
        remedy = 'Add its pods as "NAMESPACE:SELECTOR". A coordinator outside of Kubernetes cannot be tested.'
        raise UsageError(problem, where=WHERE, remedy=remedy)
    hosts = []
    for pod in pods:
        host = next((host for host, own in addresses.items() if {*own} & {*Pod.of(pod).addresses}), None)
        if host is None:
            labels = pod["metadata"].get("labels", {})
            selector = ",".join(f"{key}={labels[key]}" for key in labels if not key.endswith(_PER_POD_LABELS))
            raise UsageError(problem, where=WHERE, remedy=f'Add "{selector}" to `coordinators`.')
        hosts.append(host)
    return hosts


def deciding(plan: KubernetesPlan, used: Iterable[str]) -> tuple[str, ...]:
    """Returns the hosts that decide on a failover, given those that the servers are known to use.

    A server may name only one member of its DCS, so the other pods of that StatefulSet or Deployment count too. If
    the servers name none, the plan is trusted. Raises UsageError if it lists none either.
    """
    hosts = sorted(used) or plan.coordinator_hosts
    if not hosts:
        raise UsageError(
            f"the plan does not say what replaces a failed primary, {_NO_FAILOVER}",
            where=WHERE,
            remedy=f'Write coordinators = ["{API_SERVER}"] if the leader lock is in Kubernetes, or give the label '
            'selector of the DCS, the Sentinels or the operator, as in coordinators = ["app=sentinel"].',
        )
    workloads = {host.rpartition("-")[0] for host in hosts}
    siblings = [host for host in plan.coordinator_hosts if host.rpartition("-")[0] in workloads]
    return tuple(dict.fromkeys([*siblings, *hosts]))
