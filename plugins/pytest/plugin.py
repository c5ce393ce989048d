"""Declares the plug-in `pytest` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="pytest",
    summary="Gives pytest tests a live cluster.",
)
