"""The default length of a lease test."""

from __future__ import annotations

from onethrone.harness.plan.rules import PlanRules
from onethrone.harness.plan.schema import Plan
from onethrone.plugins.leases.systems.parts import terms_of
from onethrone.systems import System


class LeasePlanRules(PlanRules):
    """Keeps the length that the profile states, which already scales with the lease, and so with a speedup."""

    def time_limit_s(self, plan: Plan, system: System) -> float | None:
        profile = system.profile()
        return profile.timing.run_s if terms_of(profile) else None
