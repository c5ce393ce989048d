"""Collects what plug-ins have to tell the user before a campaign starts."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness import Text
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.extension import (
    planning_of,
)
from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, plugins_of
from onethrone.harness.systems import registry


def for_campaign(plan: plans.CampaignPlan) -> list[str]:
    """Returns a line for each of the user's files that limits what the campaign can test."""
    runs = (plans.any_run(plan, target) for target in plan.targets)
    return list(dict.fromkeys(hint for run in runs if run for hint in _hints(run)))


def _hints(run: Plan) -> Iterator[str]:
    # Hints are about editing a file. That is no use if it is not the user's, or does not configure the servers.
    is_own_file = registry.file_of(run.system) is not None and not registry.is_installed_file(run.system)
    if is_own_file and platform_traits(run).manages_servers:
        for planning in planning_of(registry.plugins_of(run.system)):
            yield from planning.hints(run)


def notices(plan: plans.CampaignPlan) -> list[Text]:
    """Returns the plug-ins' notices about all targets, without duplicates."""
    found: list[Text] = []
    for run in filter(None, (plans.any_run(plan, target) for target in plan.targets)):
        found += [notice for planning in planning_of(plugins_of(run)) for notice in planning.notices(run)]
    return list(dict.fromkeys(found))
