"""Adapts network faults to Kubernetes, where a packet's address does not always tell which pod has sent it.

Elsewhere, the receiver drops packets by their source address. But a reply that comes through a Service has the
Service's address:

    etcd-0 --- request ---> 10.96.0.7 ---> etcd-1       etcd-1 sees etcd-0's address
    etcd-0 <--- reply ----- 10.96.0.7 <--- etcd-1       etcd-0 sees 10.96.0.7

So the sender also drops its TCP packets to the receiver. The same rule isolates a pod from an external host, such as
the API server, without touching anything outside the namespace under test.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from onethrone.nemesis.faults import Request
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl
from onethrone.plugins.kubernetes.cluster.pods import Pod

_POD_NAME_LABEL = "statefulset.kubernetes.io/pod-name"


def addresses_of(kubectl: Kubectl, pods: Mapping[str, Pod]) -> dict[str, tuple[str, ...]]:
    """Returns each host's addresses: those of its pod, and then those of the Services that select it by name."""
    addresses = {host: pod.addresses for host, pod in pods.items()}
    hosts = {pod.name: host for host, pod in pods.items() if pod.namespace == kubectl.namespace}
    for service in kubectl.get("services")["items"]:
        spec = service["spec"]
        host = hosts.get(spec.get("selector", {}).get(_POD_NAME_LABEL, ""))
        # Without the pod's number in its name, this may be a Service that an operator points at the current primary.
        if host and service["metadata"]["name"].split("-").count(host.rpartition("-")[2]):
            addresses[host] += tuple(address for address in spec.get("clusterIPs", ()) if address != "None")
    return addresses


def api_server(kubectl: Kubectl) -> tuple[tuple[str, ...], dict[str, int]]:
    """Returns all addresses of the API server, and its port at each address that it may share with a node."""
    service, endpoints = replace(kubectl, namespace="default").get("service,endpointslice", "kubernetes")["items"]
    port = endpoints["ports"][0]["port"]
    shared = {address: port for endpoint in endpoints["endpoints"] for address in endpoint["addresses"]}
    return (*service["spec"]["clusterIPs"], *shared), shared


def at_both_ends(
    requests: Mapping[str, Request], addresses: Mapping[str, Sequence[str]], external: Collection[str]
) -> dict[str, Request]:
    """Returns the requests of a network fault by host, extended so that the senders drop packets, too.

    >>> drop = {"do": "net", "links": {"10.0.0.2": {"drop": True}}}
    >>> at_both_ends({"a": drop}, {"a": ["10.0.0.1"], "b": ["10.0.0.2"]}, external=())["b"]
    {'do': 'net', 'links': {'10.0.0.1': {'drop_outgoing': True}}}
    """
    extended = {host: {**request, "links": dict(request["links"])} for host, request in requests.items()}
    for receiver, request in requests.items():
        for sender, sender_addresses in addresses.items():
            link = request["links"].get(sender_addresses[0], {})
            if not (link.get("drop") or link.get("refuse")):
                continue
            verb = "drop_outgoing" if link.get("drop") else "refuse"
            links = extended.setdefault(sender, {**request, "links": {}})["links"]
            for address in addresses[receiver]:
                links[address] = {**links.get(address, {}), verb: True}
    return {host: request for host, request in extended.items() if host not in external}


def limited_to_ports(request: Request, shared_ports: Mapping[str, int]) -> Request:
    """Returns the request with each shared address limited to its port, so that DNS and probes keep working."""
    links = {}
    for address, link in request["links"].items():
        port = shared_ports.get(address)
        if port is None:
            links[address] = link
        elif request.get("port", port) == port:
            links[address] = {**link, "port": port}
    return {**request, "links": links}
