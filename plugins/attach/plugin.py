"""Declares the plug-in `attach` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="attach",
    summary="Tests servers that are already running.",
)
