"""Which hosts get which rules for a network fault on Kubernetes."""

from __future__ import annotations

from onethrone.nemesis.faults import Request
from onethrone.plugins.kubernetes.cluster.network import at_both_ends, limited_to_ports

ADDRESSES = {"a": ["10.244.1.2"], "b": ["10.244.2.2"], "api-server": ["10.96.0.1", "172.18.0.2"]}
DROP, DROP_OUTGOING = {"drop": True}, {"drop_outgoing": True}


def request_about(sender: str, link: object) -> Request:
    return {"do": "net", "fault": "f1", "links": dict.fromkeys(ADDRESSES[sender], link)}


def test_a_one_way_partition_stays_one_way() -> None:
    requests = at_both_ends({"a": request_about("b", DROP)}, ADDRESSES, ["api-server"])
    assert requests == {"a": request_about("b", DROP), "b": request_about("a", DROP_OUTGOING)}


def test_packet_loss_is_not_applied_twice() -> None:
    requests = {"a": request_about("b", {"loss_percent": 20})}
    assert at_both_ends(requests, ADDRESSES, ["api-server"]) == requests


def test_only_the_pod_enforces_its_isolation_from_the_api_server() -> None:
    requests = {"a": request_about("api-server", DROP), "api-server": request_about("a", DROP)}
    assert at_both_ends(requests, ADDRESSES, ["api-server"]) == {"a": request_about("api-server", DROP | DROP_OUTGOING)}


def test_other_ports_of_the_api_servers_node_stay_open() -> None:
    request, shared_ports = request_about("api-server", DROP), {"172.18.0.2": 6443}
    assert limited_to_ports(request, shared_ports)["links"] == {"10.96.0.1": DROP, "172.18.0.2": {**DROP, "port": 6443}}
    assert limited_to_ports(request | {"port": 8008}, shared_ports)["links"] == {"10.96.0.1": DROP}
