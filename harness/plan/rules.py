"""How a plug-in validates a plan, and adapts the system that is created from it (`Planning.rules`)."""

from __future__ import annotations

from onethrone.declarations.planning import Planning
from onethrone.extension import ExtensionPoint
from onethrone.harness.plan.model import Plan, named_plugins
from onethrone.harness.systems.interface import Ensemble, System
from onethrone.harness.util.formats.toml import Problem


class PlanRules:
    """A plug-in's rules for the plans that name it. Override what you need.

    A plan may name the plug-in without having its key, as by one of its fault types. The methods are called often, also
    in dry runs, so they must be quick and must not touch any host.
    """

    def fatal_problems(self, plan: Plan) -> list[Problem]:
        """Returns the mistakes that make all other checks pointless, such as those that hide the plan's hosts."""
        return []

    def check(self, plan: Plan, problems: list[Problem]) -> Plan:
        """Appends the plan's mistakes to `problems`, and returns the plan with which the checks go on.

        They create the system next, so leave out whatever would make that fail.
        """
        return plan

    def adapt_ensemble(self, plan: Plan, ensemble: Ensemble) -> Ensemble:
        """Returns the description of the cluster that the system gets."""
        return ensemble

    def wrap_system(self, plan: Plan, system: System, ensemble: Ensemble) -> System:
        """Returns the system with what the plug-in adds to it, such as supporting services or values from the plan."""
        return system

    def time_limit_s(self, plan: Plan, system: System) -> float | None:
        """Returns the length of a run without a time limit, or None to leave that to others."""
        return None


_PLANNING: ExtensionPoint[Planning[PlanRules, object, object, object, object]] = ExtensionPoint("planning")


def plan_rules(plan: Plan) -> list[PlanRules]:
    """Returns the rules of the plug-ins that the plan names, by rank."""
    declared = sorted(_PLANNING.of(named_plugins(plan)), key=lambda planning: planning.rank)
    return [planning.rules() for planning in declared if planning.rules]
