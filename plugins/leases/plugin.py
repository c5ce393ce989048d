"""Declares the plug-in `leases` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="leases",
    summary="Tests programs that compete for a lease.",
)
