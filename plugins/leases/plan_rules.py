"""The default length of a lease test."""

from __future__ import annotations

from onethrone.harness.plan.rules import PlanRules
from onethrone.harness.plan.schema import Plan
from onethrone.harness.systems.interface import System
from onethrone.plugins.leases.systems.parts import terms_of


class LeasePlanRules(PlanRules):
    """Keeps the length that the profile states, which already scales with the lease, and so with a speedup."""

    def time_limit_s(self, plan: Plan, system: System) -> float | None:
        profile = system.profile()
        return profile.timing.run_s if terms_of(profile) else None
