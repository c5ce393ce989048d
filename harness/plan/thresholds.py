"""A run with `low_thresholds` under `[nemesis]`, which lowers the system's thresholds (`harness.systems.thresholds`).

A plan keeps the user's own settings, and `settings_of` lowers them.  So whatever repeats a plan repeats its thresholds.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.common.toml import Problem
from onethrone.harness.plan.schema import Plan, own_settings
from onethrone.harness.systems import registry
from onethrone.harness.systems.thresholds import Threshold, in_release, lowered
from onethrone.harness.systems.timeouts import marks

KEY = "nemesis.low_thresholds"


def why_not(plan: Plan) -> str:
    """Why no threshold of the plan's system can be lowered; empty if one can."""
    settings = own_settings(plan)
    if plan.attach.enabled:
        return "[attach] takes servers as they are"
    if lowered(settings):
        return ""
    if marks(settings, Threshold):
        names = ", ".join(in_release(settings))
        return f"your own settings decide {names}" if names else "this release has no settings for snapshots or batches"
    if registry.is_compose(plan.system):
        return "the members have the thresholds of the Compose file, so lower them there"
    if registry.is_lease(plan.system) or plan.system in registry.names():
        return "the system has no settings for snapshots or batches"
    return "the system does not say which of its settings are thresholds (`[lowest_thresholds]` in a system file)"


def problems(plan: Plan) -> Iterator[Problem]:
    """Why a run of this system cannot have the low thresholds that its plan asks for."""
    if plan.nemesis.low_thresholds and (why := why_not(plan)):
        yield Problem("nemesis", "low_thresholds", f"{why}; leave it out")
