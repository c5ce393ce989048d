"""Tells the plug-in `applications` which ports a Compose file publishes, and what its variables are."""

from __future__ import annotations

from pathlib import Path

import msgspec

from onethrone.harness.plan.schema import Plan, own_settings
from onethrone.plugins.applications.plan.project import ProjectOffer
from onethrone.plugins.compose import file as compose_file
from onethrone.plugins.system_files import schema


def _compose_file(plan: Plan) -> Path | None:
    return schema.compose_file_of(Path(plan.system), msgspec.structs.asdict(own_settings(plan)))


def _variable(plan: Plan, name: str) -> str | None:
    path = _compose_file(plan)
    return compose_file.variable(compose_file.read(path), name) if path else None


def _published_ports(plan: Plan) -> dict[int, str]:
    path = _compose_file(plan)
    containers = compose_file.read(path).services.values() if path else ()
    return {port: f"{one.name}:{target}" for one in containers for port, target in one.port_mapping.items()}


PROJECT_OFFER = ProjectOffer(_published_ports, _variable)
