"""What an application can take from the project that defines the system, such as a Compose file."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import NamedTuple

from onethrone.extension import offered, offers_to
from onethrone.harness.plan.schema import Plan
from onethrone.harness.systems import registry


class ProjectOffer(NamedTuple):
    """What the plug-in that loads a system's file can offer to "applications", under its own name."""

    published_ports: Callable[[Plan], Mapping[int, str]]
    variable: Callable[[Plan, str], str | None]


def _offers(plan: Plan) -> list[ProjectOffer]:
    offers = offers_to("applications")
    return [offered(offers[plugin], ProjectOffer) for plugin in registry.plugins_of(plan.system) if plugin in offers]


def published_ports(plan: Plan) -> dict[int, str]:
    """Maps each port that the plan's system would publish to "SERVICE:PORT" in the lab. Raises UsageError."""
    return {port: address for offer in _offers(plan) for port, address in offer.published_ports(plan).items()}


def variable(plan: Plan, name: str) -> str | None:
    """Returns the value of `${name}` as the project sees it, or else from the environment. Raises UsageError."""
    for offer in _offers(plan):
        if (value := offer.variable(plan, name)) is not None:
            return value
    return os.environ.get(name)
