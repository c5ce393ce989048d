"""Declares the plug-in `images` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="images",
    summary="Runs servers from container images.",
)
