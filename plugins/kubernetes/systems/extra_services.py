"""Lets another plug-in run its own services next to the user's pods."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from onethrone.extension import offered, offers_to
from onethrone.harness.plan.schema import Plan, plugins_of
from onethrone.systems import Ensemble, System

PodNames = Callable[[], Mapping[str, str]]
"""Asks the cluster for the DNS name of each host that has one."""


class ExtraServices(NamedTuple):
    """What a plug-in offers to "kubernetes", under its own name."""

    add: Callable[[System, Plan, Ensemble, PodNames], System]
    """Returns the system with the plug-in's services."""


def with_offered_services(system: System, plan: Plan, ensemble: Ensemble, pod_names: PodNames) -> System:
    """Returns the system with the services of the plan's other plug-ins."""
    offers = offers_to("kubernetes")
    for plugin in plugins_of(plan):
        if plugin in offers:
            system = offered(offers[plugin], ExtraServices).add(system, plan, ensemble, pod_names)
    return system
