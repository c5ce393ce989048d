"""Has the lock service's host record who holds its locks (`plugins.leases.injector.requests`)."""

from __future__ import annotations

from typing import Any

from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.servers.dns_names import has_resolvers
from onethrone.plugins.leases.injector.lock_watch import LOOKUP_S
from onethrone.plugins.leases.systems.system import LeaseSystem

REQUEST_S = 20.0
"""Seconds that the host gets to answer."""


def start_watching(deployment: Deployment, system: LeaseSystem, lease_s: float) -> None:
    """Starts the recording before the candidates start, if the lock service can be asked."""
    store = system.store
    if not store.shows_owners:
        return
    host, addresses = store.nodes[0].host, deployment.cluster.addresses
    request: dict[str, Any] = {"do": "watch-locks", "address": addresses[host][0], "lease_s": lease_s}
    if store.table.lock_owners:
        request["command"] = deployment.installation.with_programs(host, store.owners_command(LOOKUP_S))
    else:
        environment = store.environment(store.nodes[0], 0)
        request |= {"protocol": store.table.protocol, "port": store.table.port, "environment": environment}
    # Other people's hosts get no firewall rules but those of faults. And a lock that ends with its TCP connection
    # depends on the keepalives of that very connection, which a proxy would answer in the candidate's place.
    if "port" in request and has_resolvers(deployment.cluster) and store.table.expires:
        request["candidates"] = {candidate: addresses[candidate][0] for candidate in deployment.monitor.contenders}
    answer = deployment.injectors.send_all({host: request}, REQUEST_S)[host]
    if not (answer.ok and answer.verified["answering"]):
        why = answer.error or answer.verified.get("problem") or "it did not answer the lookup"
        deployment.monitor.announce(f"cannot ask the lock service who holds the lock: {why}")


def settle(deployment: Deployment, system: LeaseSystem) -> None:
    """Records the latest answer, and frees the lock service's port for the final check of the network."""
    if not system.store.shows_owners:
        return
    host = system.store.nodes[0].host
    answer = deployment.injectors.send_all({host: {"do": "settle-locks"}}, REQUEST_S)[host]
    if problem := answer.error or answer.verified.get("problem"):
        deployment.monitor.announce(f"stopped asking the lock service who holds the lock: {problem}")
