"""The DNS names of a run's hosts.

If every host runs Onethrone's DNS resolver, as lab hosts do, each host gets a name (`Node.name`). A server may add more
names (`ServerSpec.hostname`, `ServerSpec.aliases`), and several servers may share one. All names resolve on all hosts
before any server starts. On other hosts, nodes have no name, and systems use IP addresses.
"""

from __future__ import annotations

from collections.abc import Mapping

from onethrone.harness import UsageError
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.systems.interface import Node, ServerSpec
from onethrone.harness.systems.sandbox import Sandbox
from onethrone.nemesis.fault_types.interface import Request
from onethrone.nemesis.injector.network.resolver import NAME, name_of


def has_resolvers(cluster: ConnectedHosts) -> bool:
    """Returns True if the hosts can address each other by name, which needs our resolver and IPv4 addresses."""
    return cluster.resolves and all(
        NAME.fullmatch(name_of(host)) and ":" not in own[0] for host, own in cluster.addresses.items()
    )


def nodes_of(cluster: ConnectedHosts, directory: str) -> dict[str, Node]:
    """Returns a Node for each server host, with its server ID, address, run folder and DNS name."""
    named = has_resolvers(cluster)
    return {
        host: Node(host, sid, cluster.addresses[host][0], directory, name_of(host) if named else "")
        for sid, host in enumerate(cluster.servers, 1)
    }


def _address_for(asker: Sandbox | None, other: Sandbox | None) -> str:
    """Returns the static address of the sandbox `other` on a network that it shares with `asker`, or "".

    Docker resolves names in the same way, and the other sandbox may listen only on that address.
    """
    if asker is None or other is None:
        return ""
    shared = [address for name, address in other.traits.networks.items() if name in asker.traits.networks]
    return next(filter(None, shared), "")


def records(cluster: ConnectedHosts, servers: Mapping[str, ServerSpec], asker: str) -> Request:
    """Returns the request that loads all names and addresses into the resolver on `asker`. Raises UsageError."""
    names: dict[str, list[str]] = {}
    for host, server in servers.items():
        of_sandbox = server.sandbox.traits.dns_names if server.sandbox else ()
        own = filter(None, (server.hostname, *server.aliases, *of_sandbox))
        for name in dict.fromkeys(name.lower().removesuffix(".") for name in own):
            if not NAME.fullmatch(name):
                remedy = "Use letters, digits, - and _, with at most 63 characters between dots."
                raise UsageError(f"{name!r} is not a valid DNS name", where=host, remedy=remedy)
            names.setdefault(name, []).append(host)
    addresses = {
        host: _address_for(servers[asker].sandbox, server.sandbox) or cluster.addresses[host][0]
        for host, server in servers.items()
    }
    return {"do": "names", "names": names, "addresses": addresses}
