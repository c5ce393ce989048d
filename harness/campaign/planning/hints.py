"""Tells the user, in one line for each of their own systems, how a campaign could test it harder.

A built-in system declares its timeouts, thresholds and commands. A system file has to declare them, too, or the
campaign silently does without:

    thing.toml would be tested harder with [shortest_timeouts] and step_down; `onethrone system check` explains why
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.plan import speedup
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.systems import registry
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.system_files import explain

IMPORTANT_KEYS = (
    "[clients]",
    "[clients] command",
    "[shortest_timeouts]",
    "[lowest_thresholds]",
    "data_dir",
    "step_down",
)
"""The optional keys of a system file that matter most to a campaign. `onethrone system check` lists the others, too."""


def for_campaign(plan: plans.CampaignPlan) -> list[str]:
    """Returns a line for each of the user's system files and Compose files that limits what the campaign can test."""
    runs = (plans.any_run(plan, target) for target in plan.targets)
    return list(dict.fromkeys(hint for run in runs if run for hint in _hints(run)))


def _hints(run: Plan) -> Iterator[str]:
    """Yields at most one hint on how to change the user's system file or Compose file so that it is tested harder.

    The hint suggests missing keys, or shorter timeouts for a Compose file. Built-in and attached systems get no hint.
    """
    if run.is_attached or registry.is_installed_file(run.system) or registry.file_of(run.system) is None:
        return
    if registry.is_compose(run.system):
        if speedup.fastest(run) == 1:
            yield "to test more failovers in the same time, use a copy of your Compose file with shorter timeouts"
        return
    name = Path(run.system).name
    unstated = explain.unstated(system_of(run))
    if missing := [key for key in IMPORTANT_KEYS if key in unstated]:
        yield f"{name} would be tested harder with {join_names(missing)}; `onethrone system check` explains why"
