"""Declares the plug-in `kubernetes` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.platforms import PlatformLoaders
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.plan.platform import TraitsReader


def _traits() -> TraitsReader:
    from onethrone.plugins.kubernetes.plan.traits import read_traits

    return read_traits


PLUGIN = Plugin(
    name="kubernetes",
    summary="Tests a system on a Kubernetes cluster.",
    platforms=(PlatformLoaders(_traits, object),),
)
