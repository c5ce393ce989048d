"""Tells a campaign's user which keys their system file lacks.

A built-in system declares its timeouts, thresholds and commands. A system file has to declare them, too, or the
campaign silently does without:

    thing.toml would be tested harder with [shortest_timeouts] and step_down; `onethrone system check` explains why
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.campaign.planning.extension import (
    CampaignPlanning,
)
from onethrone.harness.plan.schema import Plan, system_of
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


class SystemFileCampaigns(CampaignPlanning):
    """Plans campaigns on system files."""

    def hints(self, run: Plan) -> Iterator[str]:
        """Yields one line that names the missing keys, if any matter."""
        name = Path(run.system).name
        unstated = explain.unstated(system_of(run))
        if missing := [key for key in IMPORTANT_KEYS if key in unstated]:
            yield f"{name} would be tested harder with {join_names(missing)}; `onethrone system check` explains why"
