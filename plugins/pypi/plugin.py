"""Declares the plug-in `pypi` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="pypi",
    summary="Fetches programs from PyPI.",
)
