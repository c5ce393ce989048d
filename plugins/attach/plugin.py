"""Declares the plug-in `attach` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.platforms import PlatformLoaders
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.plan.platform import TraitsReader


def _traits() -> TraitsReader:
    from onethrone.plugins.attach.traits import read_traits

    return read_traits


PLUGIN = Plugin(
    name="attach",
    summary="Tests servers that are already running.",
    platforms=(PlatformLoaders(_traits, object),),
)
