"""The DNS names of a run's hosts.

The model.  If every host has a resolver of ours, as those of a lab do, each gets a name (`Node.name`).  A server may
add more (`ServerSpec.hostname`, `ServerSpec.aliases`), and several may share one.  All of them resolve on all hosts
before any server starts.  On other hosts, nodes have no name, and systems use addresses.
"""

from __future__ import annotations

from collections.abc import Mapping

from onethrone.harness import UsageError
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.systems.containers import Container
from onethrone.harness.systems.interface import Node, ServerSpec
from onethrone.nemesis.fault_types.interface import Request
from onethrone.nemesis.injector.network.dns_control import NAME
from onethrone.nemesis.injector.network.resolver import name_of


def has_resolvers(cluster: Cluster) -> bool:
    """Whether the hosts can know each other by name.  Our resolver has only IPv4 addresses."""
    return cluster.resolves and all(
        NAME.fullmatch(name_of(host)) and ":" not in own[0] for host, own in cluster.addresses.items()
    )


def nodes_of(cluster: Cluster, directory: str) -> dict[str, Node]:
    """Where the servers of a run are."""
    named = has_resolvers(cluster)
    return {
        host: Node(host, sid, cluster.addresses[host][0], directory, name_of(host) if named else "")
        for sid, host in enumerate(cluster.servers, 1)
    }


def _address_for(asker: Container | None, other: Container | None) -> str:
    """As in Docker, the other's static address on a network that both are on, since it may listen only there."""
    shared = [address for name, address in other.networks.items() if name in asker.networks] if asker and other else []
    return next(filter(None, shared), "")


def records(cluster: Cluster, servers: Mapping[str, ServerSpec], asker: str) -> Request:
    """The request that gives the resolver of the host `asker` all names and addresses.  Raises UsageError."""
    names: dict[str, list[str]] = {}
    for host, server in servers.items():
        of_container = (server.container.hostname, *server.container.qualified_names) if server.container else ()
        own = filter(None, (server.hostname, *server.aliases, *of_container))
        for name in dict.fromkeys(name.lower().removesuffix(".") for name in own):
            if not NAME.fullmatch(name):
                remedy = "Use letters, digits, - and _, with at most 63 characters between dots."
                raise UsageError(f"{name!r} is not a valid DNS name", where=host, remedy=remedy)
            names.setdefault(name, []).append(host)
    addresses = {
        host: _address_for(servers[asker].container, server.container) or cluster.addresses[host][0]
        for host, server in servers.items()
    }
    return {"do": "names", "names": names, "addresses": addresses}
