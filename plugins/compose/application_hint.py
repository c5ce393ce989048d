"""Suggests `--application` for a Compose file that seems to contain the user's application.

A service looks like an application if it publishes a port, and uses the members directly or through other services:

    api (ports: 8080)  -->  haproxy  -->  pg1, pg2

Proxies, coordinators, dashboards and exporters do that too, so they are left out.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from onethrone.harness import Message, Option
from onethrone.harness.systems.services import uses
from onethrone.plugins.images.containers import container_in
from onethrone.systems import ServerSpec, System

_INFRASTRUCTURE = re.compile(
    r"proxy|bouncer|pgpool|pgcat|odyssey|envoy|traefik|nginx|sentinel|exporter|prometheus|grafana|adminer|pgadmin"
    r"|insight|commander|mongo-express|kafdrop|akhq|kafka-ui|zoonavigator|etcdkeeper"
)
"""Matches the names and images of well-known services that are not the user's own code."""


def application_hint(system: System, members: Sequence[str]) -> Message | None:
    """Returns a hint to pass --application for the first service that looks like the user's application, or None.

    Such a service publishes a port, uses the servers on the hosts `members`, and is not infrastructure like a proxy.
    """
    profile = system.profile()
    excluded = list(profile.replication.coordinators if profile.replication else ())
    if profile.clients and profile.clients.routed:
        excluded.append(profile.clients.routed.proxy()[0])
    for service in _users_of([system.server(host) for host in members], profile.services):
        container = container_in(service)
        name, image = service.startup.name, container.image if container else ""
        if service.published_ports and name not in excluded and not _INFRASTRUCTURE.search(f"{name} {image}"):
            option = Option("application", f"http://{name}:{service.published_ports[0]}/PATH")
            return Message(f"{name} looks like your application; to measure its downtime, add ", option)
    return None


def _users_of(members: Sequence[ServerSpec], services: Sequence[ServerSpec]) -> list[ServerSpec]:
    """Returns the services that use one of the members, directly or through other services."""
    used = list(members)
    for spec in used:  # also visits the services that are appended below
        used += [service for service in services if service not in used and uses(service, spec)]
    return used[len(members) :]
