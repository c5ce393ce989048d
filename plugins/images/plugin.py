"""Declares the plug-in `images` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.plugin import Plugin


def _plan_part() -> type:
    from onethrone.plugins.images.plan import ImagesPart

    return ImagesPart


_TRUST = KeyTrust(
    data={"images": ANY_TEXT},  # only a digest is taken from it, for an image that the system names
)

PLUGIN = Plugin(
    name="images",
    summary="Runs servers from container images.",
    plan_keys=(PlanKey("images", _plan_part, in_campaign=None, trust=_TRUST),),
)
