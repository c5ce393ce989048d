"""Declares the plug-in `catalog` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="catalog",
    summary="The built-in system files, such as Patroni, Redis and MongoDB.",
)
