"""Runs the user's applications next to a cluster on Kubernetes."""

from __future__ import annotations

from onethrone.harness.plan.schema import Plan
from onethrone.plugins.applications.plan.hosts import with_applications
from onethrone.plugins.applications.plan.schema import applications_of
from onethrone.plugins.kubernetes.systems.extra_services import ExtraServices, PodNames
from onethrone.systems import Ensemble, System


def _add(system: System, plan: Plan, ensemble: Ensemble, pod_names: PodNames) -> System:
    return with_applications(system, plan, ensemble, pod_names()) if applications_of(plan) else system


SERVICES = ExtraServices(_add)
