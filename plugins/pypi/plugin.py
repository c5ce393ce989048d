"""Declares the plug-in `pypi` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.plan_keys import ANY_TEXT, KeyTrust, PlanKey
from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.systems.packages.source import ProgramSource


def _plan_part() -> type:
    from onethrone.plugins.pypi.plan import PackagesPart

    return PackagesPart


_TRUST = KeyTrust(
    # These only choose the releases of packages that would be installed anyway.
    data=dict.fromkeys(("packages.requested", "packages.python", "packages.installed"), ANY_TEXT),
)


def _program_source() -> ProgramSource:
    from onethrone.plugins.pypi.program_source import PyPISource

    return PyPISource()


PLUGIN = Plugin(
    name="pypi",
    summary="Fetches programs from PyPI.",
    program_sources=(Named("pypi", _program_source),),
    plan_keys=(PlanKey("packages", _plan_part, in_campaign=None, trust=_TRUST),),
)
