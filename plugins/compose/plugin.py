"""Declares the plug-in `compose` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="compose",
    summary="Tests the cluster in a Compose file.",
)
