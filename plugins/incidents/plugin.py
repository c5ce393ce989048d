"""Declares the plug-in `incidents` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.commands import Subcommand
from onethrone.plugin import Plugin


def _command() -> object:
    from onethrone.plugins.incidents.command import command

    return command


PLUGIN = Plugin(
    name="incidents",
    summary="Turns the logs of a real incident into a run.",
    commands=(
        Subcommand(
            "import", "Analyze the logs of a real incident, and guess its faults.", "Reproduce a failure", _command
        ),
    ),
)
