"""Tells the plug-in `applications` which ports a Compose file publishes."""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.harness.plan.schema import Plan, own_settings
from onethrone.plugins.applications.plan.published_ports import PublishedPorts
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.system_files import schema


def _published_ports(plan: Plan) -> dict[int, str]:
    path = schema.compose_file_of(Path(plan.system), msgspec.structs.asdict(own_settings(plan)))
    containers = compose_file.read(path).services.values() if path else ()
    return {port: f"{one.name}:{target}" for one in containers for port, target in one.port_mapping.items()}


PUBLISHED_PORTS = PublishedPorts(_published_ports)
