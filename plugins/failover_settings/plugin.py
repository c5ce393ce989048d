"""Declares the plug-in `failover_settings` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="failover_settings",
    summary="Checks that a primary's failover settings do what they promise.",
)
