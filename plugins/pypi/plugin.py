"""Declares the plug-in `pypi` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.plugin import Plugin


def _plan_part() -> type:
    from onethrone.plugins.pypi.plan import PackagesPart

    return PackagesPart


_TRUST = KeyTrust(
    # These only choose the releases of packages that would be installed anyway.
    data=dict.fromkeys(("packages.requested", "packages.python", "packages.installed"), ANY_TEXT),
)

PLUGIN = Plugin(
    name="pypi",
    summary="Fetches programs from PyPI.",
    plan_keys=(PlanKey("packages", _plan_part, in_campaign=None, trust=_TRUST),),
)
