"""Validates `low_thresholds` under `[nemesis]`, which lowers the system's thresholds (`harness.systems.thresholds`).

A plan stores the user's own settings, and `settings_of` lowers them. So repeating a plan also repeats its thresholds.
"""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.plan.platform import platform_traits
from onethrone.harness.plan.schema import Plan, own_settings
from onethrone.harness.systems import registry
from onethrone.harness.systems.thresholds import Threshold, in_release, lowered
from onethrone.harness.systems.timeouts import marks
from onethrone.harness.util.formats.toml import Problem

KEY = "nemesis.low_thresholds"


def why_cannot_lower(plan: Plan) -> str | None:
    """Returns the reason why none of the system's snapshot or batch thresholds can be lowered, or None if one can."""
    settings = own_settings(plan)
    if not (platform := platform_traits(plan)).manages_servers:
        return platform.why_not_configurable
    if lowered(settings):
        return None
    if marks(settings, Threshold):
        names = ", ".join(in_release(settings))
        return (
            f"your own settings already determine {names}"
            if names
            else "this release has no snapshot or batch settings"
        )
    if (loader := registry.loader_of(plan.system)) and loader.why_no_thresholds:
        return loader.why_no_thresholds
    if plan.system in registry.names():
        return "the system has no snapshot or batch settings"
    return "none of the system's settings is declared as a threshold (`[lowest_thresholds]` in a system file)"


def problems(plan: Plan) -> Iterator[Problem]:
    """Yields a problem if the plan asks for low thresholds but none can be lowered."""
    if plan.nemesis.low_thresholds and (why := why_cannot_lower(plan)):
        yield Problem("nemesis", "low_thresholds", f"{why}; remove this option")
