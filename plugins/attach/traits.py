"""What `[attach]` means for checking and forecasting a plan (`harness.plan.platform`)."""

from __future__ import annotations

from onethrone.harness.plan.platform import PlatformTraits
from onethrone.harness.plan.schema import Plan
from onethrone.plugins.attach.plan import attach_of


def read_traits(plan: Plan) -> PlatformTraits | None:
    """Returns the traits of a run on servers that are already running, or None if the plan starts its own."""
    if not attach_of(plan).enabled:
        return None
    return PlatformTraits(
        title="running servers",
        table="attach",
        manages_servers=False,
        why_not_configurable="[attach] cannot reconfigure running servers",
        has_service_hosts=False,
        is_disposable=False,
    )
