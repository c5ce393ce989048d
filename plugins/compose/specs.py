"""Turns the services of a Compose file into what the harness starts."""

from __future__ import annotations

from dataclasses import replace

from onethrone.plugins.images.containers import Service
from onethrone.systems import ServerSpec, Startup, service


def startup_of(one: Service) -> Startup:
    """Returns the `ServerSpec.startup` for a Compose service, whether or not it is a cluster member."""
    return Startup(name=one.name, depends_on=one.depends_on, restart=one.restart)


def from_compose(one: Service, directory: str) -> ServerSpec:
    """Returns the entry in `Profile.services` for a Compose service that is not a cluster member."""
    ports = one.published_ports or one.ports
    return replace(
        service((), directory, startup_of(one)),
        sandbox=one.container,
        aliases=(one.name, *one.aliases),
        client_port=ports[0] if len(ports) == 1 else 0,
        published_ports=one.published_ports,
    )
