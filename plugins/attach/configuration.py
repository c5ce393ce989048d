"""Reads the members and settings of a cluster from its running servers, without changing anything."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from onethrone.errors import UsageError
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.runs.cluster import ConnectedHosts
from onethrone.harness.systems import oldest_releases, registry
from onethrone.harness.systems.services import unwrapped
from onethrone.harness.util.process import signals
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.attach import running_releases
from onethrone.plugins.attach.running_releases import OldServer
from onethrone.plugins.attach.system import (
    WHERE,
    ConfiguredServers,
    RunningServer,
    SupportsAttach,
)
from onethrone.systems import Ensemble, Node, System


class FoundCluster(NamedTuple):
    """A running cluster: its system with the servers' own settings, and messages to show when the run begins."""

    system: System
    ensemble: Ensemble
    configured: ConfiguredServers
    warnings: Sequence[str]


def read_cluster(
    plan: Plan, cluster: ConnectedHosts, directory: str, servers: Mapping[str, RunningServer], *, checks_addresses: bool
) -> FoundCluster:
    """Reads the configuration of these servers. Raises UsageError unless they are one complete cluster.

    With `checks_addresses`, each host must have the address that its server is configured with.
    """
    planned = unwrapped(system_of(plan))
    assert isinstance(planned, SupportsAttach)
    old = _old_server(plan.system, servers)
    try:
        config = planned.read_configuration(servers)
    except UsageError as error:
        if old:
            raise old.explain(error) from None
        raise
    addresses = config.addresses if checks_addresses else {}
    nodes = {
        host: Node(host, config.sids[host], _address(host, addresses.get(host, ""), cluster), directory)
        for host in sorted(servers, key=config.sids.__getitem__)
    }
    ensemble = Ensemble(nodes, config.observers, config.groups, config.weights, owners=cluster.book.owners)
    system = registry.create(plan.system, config.settings, ensemble)
    return FoundCluster(system, ensemble, config, list(old.warnings) if old else [])


def _old_server(system: str, servers: Mapping[str, RunningServer]) -> OldServer | None:
    """Returns the first server whose recent log shows a release older than the system supports, or None."""
    declared = oldest_releases.of_class(registry.load(system))
    if not declared:
        return None
    try:
        log_format = registry.log_format(system)
    except UsageError:  # its log names no release that we could read
        return None
    backlogs = signals.thread_map(lambda server: server.backlog(), servers.values())
    for host, lines in zip(servers, backlogs, strict=True):
        if old := running_releases.find(host, lines, log_format, declared):
            return old
    return None


def _address(host: str, configured: str, cluster: ConnectedHosts) -> str:
    """Returns the IP address by which peers know this server. Raises UsageError if its host does not have it."""
    own = cluster.addresses[host]
    others = [remote for name, remote in cluster.remotes.items() if name != host] or [cluster.remotes[host]]
    resolved = resolve_on(others[0], configured)
    if not configured or "0.0.0.0" in resolved:
        return own[0]
    if not {*resolved} & {*own}:
        raise UsageError(
            f"{host}: the server is configured with the address {configured}, but the host has {join_names(list(own))}",
            where=WHERE,
            remedy="Check that the OpenSSH config points to the right host.",
        )
    return next(address for address in resolved if address in own)


def resolve_on(remote: Remote, name: str) -> list[str]:
    """Returns the IP addresses that `name` resolves to on the host `remote`. An IP address resolves to itself."""
    try:
        return [str(ipaddress.ip_address(name))]
    except ValueError:
        output = remote.run(["getent", "ahosts", name], check=False, idempotent=True).text
        return list(dict.fromkeys(line.split()[0] for line in output.splitlines()))
