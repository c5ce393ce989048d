"""Refuses the plans that cannot work with servers that are already running."""

from __future__ import annotations

from onethrone.harness.plan.rules import PlanRules
from onethrone.harness.plan.schema import Plan
from onethrone.harness.systems import extra_options, registry
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.attach.plan import attach_of, attach_problems
from onethrone.plugins.attach.system import SupportsAttach


class AttachPlanRules(PlanRules):
    """Checks `[attach]` against the rest of the plan."""

    def check(self, plan: Plan, problems: list[Problem]) -> Plan:
        problems += _attach_problems(plan)
        return plan


def _attach_problems(plan: Plan) -> list[Problem]:
    """Returns the mistakes in `[attach]`, and the other keys of the plan that cannot be used with running servers."""
    result = attach_problems(attach_of(plan))
    if attach_of(plan).enabled:
        if plan.hosts.make or plan.hosts.simulated:
            result.append(
                Problem("attach", "", "newly created hosts have no running servers to attach to; use existing hosts")
            )
        result += [
            Problem("ensemble", key, "remove this key; [attach] cannot reconfigure running servers")
            for key in plan.ensemble.__struct_fields__
            if getattr(plan.ensemble, key)
        ]
        if plan.hosts.systems:
            result.append(
                Problem("hosts", "systems", "remove this key; with [attach], all servers must run the same system")
            )
        defaults = extra_options.recorded(registry.load(plan.system).Settings())
        result += [
            Problem("system", key, "remove this key; [attach] cannot reconfigure running servers")
            for key, text in extra_options.recorded(plan.system_settings).items()
            if text != defaults.get(key)
        ]
        if registry.has_other_hosts(plan.system):
            result.append(
                Problem(
                    "attach",
                    "",
                    "remove this table; Onethrone always starts the lock service and the candidates itself",
                )
            )
        elif not issubclass(registry.load(plan.system), SupportsAttach):
            result.append(
                Problem("attach", "", f"cannot attach to {plan.system}; describe the system in a TOML file instead")
            )
    return result
