"""Adapts a system to Kubernetes, where the user's pods take the place of the services that it would start itself."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.systems.services import WithMoreServices, service
from onethrone.plugins.attach.spec_part import poller_of, with_poller
from onethrone.plugins.attach.system import WHERE
from onethrone.systems import Ensemble, Profile, ServerSpec, Startup, System

CLUSTER_DNS_TTL_S = 30.0
"""How long CoreDNS caches an answer in the configuration that kubeadm and most providers install."""

_ADVICE = {
    "Specify the unit, container or process": "Set `members` and `container` to select the container",
    "List only the hosts of": "Make `members` select only the pods of",
    "List the hosts? of": "Make `members` select the pods of",
    r"set `log` in \[attach\] to that file": "make it log to the container's output instead",
    r"Set `log` in \[attach\] to the file that (\w+) logs to": r"Make \1 log to the container's output",
}
"""Maps the patterns of advice about `[attach]` to the advice for pods."""


def reworded(error: UsageError) -> UsageError:
    """Returns an error about attached servers in terms of the plan's `[kubernetes]` table. Others are unchanged."""
    remedy = error.remedy
    for pattern, advice in _ADVICE.items():
        remedy = re.sub(pattern, advice, remedy)
    if remedy != error.remedy:
        return UsageError(error.texts["message"], where="[kubernetes]", remedy=remedy)
    if error.where == WHERE:  # `texts` still lets the Python API spell an option as a keyword
        return UsageError(error.texts["message"], where="[kubernetes]", remedy=error.texts["remedy"])
    return error


class InPods(WithMoreServices):
    """Wraps a system whose servers run in pods.

    Args:
        hosts: The hosts that the plan lists as coordinators. Each becomes a service, unless it is a member.
        coordinators: The hosts that really decide on a failover. An operator next to the Sentinels is not one of them.
    """

    def __init__(self, system: System, ensemble: Ensemble, hosts: Sequence[str], coordinators: Sequence[str]) -> None:
        directory = next((node.directory for node in ensemble.nodes.values()), "")
        names = [host for host in hosts if host not in ensemble.nodes]
        super().__init__(system, [service(("sleep", "infinity"), directory, Startup(name=name)) for name in names])
        self._ensemble = ensemble
        self._coordinators = tuple(coordinators)

    def profile(self) -> Profile:
        """Returns the wrapped system's profile, with the user's coordinators and the cluster's DNS cache."""
        profile = self.system.profile()
        replication, lookups = profile.replication, profile.timing.lookups
        if replication:
            replication = msgspec.structs.replace(replication, coordinators=self._coordinators)
        lookups = msgspec.structs.replace(lookups, cache_s=lookups.cache_s + CLUSTER_DNS_TTL_S)
        timing = replace(profile.timing, lookups=lookups)
        return replace(profile, services=self.added_services, replication=replication, timing=timing)

    def server(self, host: str) -> ServerSpec:
        """Returns the wrapped system's spec, which waits for no service, and whose poller knows that it is in a pod."""
        server = self.system.server(host)
        if poller := poller_of(server):
            env = poller.command.env | {"ONETHRONE_POD": self._ensemble.nodes[host].address}
            server = with_poller(server, replace(poller, command=replace(poller.command, env=env)))
        return replace(server, startup=Startup())
