"""Refuses the plans in which a Compose file cannot run."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness import Message, Option
from onethrone.harness.hosts.provision.registry import is_lab
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.rules import PlanRules
from onethrone.harness.plan.schema import Plan
from onethrone.harness.systems import notation, registry
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.compose.names import is_compose


class ComposePlanRules(PlanRules):
    """Keeps Compose files out of mixed clusters, and off the user's own hosts."""

    def check(self, plan: Plan, problems: list[Problem]) -> Plan:
        problems += _compose_problems(plan)
        return plan


def _compose_problems(plan: Plan) -> Iterator[Problem]:
    """Yields a problem if a Compose file is used in a mixed cluster or outside a lab.

    Compose services look each other up by name, and only a lab has a resolver for that.
    """
    if any(is_compose(notation.name_in(name)) for name in plan.hosts.systems.values()) or (
        plan.hosts.systems and is_compose(plan.system)
    ):
        yield Problem("hosts", "systems", "cannot be used with a Compose file, which defines what runs on each host")
    if registry.member_hosts(plan.system) and not is_lab(host_spec(plan.hosts)):
        yield Problem(
            "hosts", "", Message("a Compose file can only run in a lab (local test hosts); remove ", Option("hosts"))
        )
