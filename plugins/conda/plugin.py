"""Declares the plug-in `conda` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="conda",
    summary="Fetches programs from conda-forge.",
)
