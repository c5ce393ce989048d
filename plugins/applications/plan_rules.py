"""Adds a plan's applications to its checks and to its system."""

from __future__ import annotations

import dataclasses

from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.rules import PlanRules
from onethrone.harness.plan.schema import Plan
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.applications.nemesis.client_scenarios import default_application_limit_s
from onethrone.plugins.applications.plan import checks
from onethrone.plugins.applications.plan.hosts import with_applications
from onethrone.plugins.applications.plan.schema import applications_of
from onethrone.systems import Ensemble, System


class ApplicationPlanRules(PlanRules):
    """The rules for a plan that has `[[applications]]`."""

    def check(self, plan: Plan, problems: list[Problem]) -> Plan:
        mistakes = checks.problems(plan)
        problems += mistakes
        # The system cannot be created with an invalid application.
        return plan.replace(applications=None) if mistakes else checks.completed(plan)

    def adapt_ensemble(self, plan: Plan, ensemble: Ensemble) -> Ensemble:
        has_commands = any(application.command for application in applications_of(plan))
        return dataclasses.replace(ensemble, has_remote_clients=True) if has_commands else ensemble

    def wrap_system(self, plan: Plan, system: System, ensemble: Ensemble) -> System:
        in_pods = platform_traits(plan).provides_hosts
        return with_applications(system, plan, ensemble, {} if in_pods else None)

    def time_limit_s(self, plan: Plan, system: System) -> float | None:
        if not applications_of(plan) or plan.nemesis.faults or plan.nemesis.scenarios:
            return None
        return default_application_limit_s(system.profile().timing.detect_s)
