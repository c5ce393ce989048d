"""Declares the plug-in `system_files` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.commands import Subcommand
from onethrone.plugin import Plugin


def _command() -> object:
    from onethrone.plugins.system_files.command import system

    return system


PLUGIN = Plugin(
    name="system_files",
    summary="Tests a system that a TOML file describes.",
    commands=(
        Subcommand("system", "Describe your own system in a TOML file, and check it.", "Test your system", _command),
    ),
)
