"""Declares the plug-in `applications` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="applications",
    summary="Tests the user's application through the failovers of its database.",
)
