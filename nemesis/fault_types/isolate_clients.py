"""Servers that their peers reach, but their clients do not."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from onethrone.nemesis.fault_types.backends import REJECT
from onethrone.nemesis.fault_types.interface import PORT, Effects, FaultSpec, FaultTemplate, OnServers, Params, Request


class IsolateClients(OnServers):
    """Blocks a server's clients. `harness.runs.deployment` adds the client ports and exemptions to each request."""

    name = "isolate-clients"
    noun = "client isolation"
    doc = "Clients cannot reach the server, but its peers can. For a lock service, the clients are the candidates."
    backends = (REJECT,)
    params = {"port": PORT._replace(doc="the port to block; default: the system's client port")}
    effect = "-"
    hides_server = True
    hits_services = False
    usual_targets = "leader"
    others = (FaultTemplate(name, "leader"), FaultTemplate(name, "follower"), FaultTemplate(name, "all", high=0.6))
    request = {"do": "net"}
    start_verbs = ("is isolated from its clients", "are isolated from their clients")
    stop_verbs = ("can be reached by clients again", "can be reached by clients again")
    simulation = "IsolateClients"

    def grudge(self, hosts: Sequence[str], stores: Sequence[str], clients: Sequence[str]) -> dict[str, list[str]]:
        """Returns a grudge in which each target drops the packets of all `clients`. Empty if there are none."""
        return {host: list(clients) for host in hosts if clients}

    def effects(self, hosts: Sequence[str], grudge: Mapping[str, Sequence[str]], params: Params) -> Effects:
        return [{"degraded" if "port" in params else "drops": grudge}] if grudge else []

    def history_fields(self, params: Params) -> dict[str, Any]:
        return {"cuts_clients": True}

    def requests(
        self,
        fault: FaultSpec,
        hosts: Sequence[str],
        grudge: Mapping[str, Sequence[str]],
        addresses: Mapping[str, Sequence[str]],
    ) -> dict[str, Request]:
        return {
            host: {
                **self.request,
                "fault": fault.id,
                "links": {address: {"drop": True} for other in grudge.get(host, ()) for address in addresses[other]},
                "clients": {"ports": [fault.params["port"]]} if "port" in fault.params else {},
                **fault.params,
            }
            for host in hosts
        }
