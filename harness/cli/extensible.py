"""Lets plug-ins add commands, both to `onethrone` and to its groups of commands."""

from __future__ import annotations

import click

from onethrone.declarations.commands import Subcommand
from onethrone.extension import ExtensionPoint

COMMANDS: ExtensionPoint[Subcommand] = ExtensionPoint("commands")


def commands_under(parent: str) -> list[Subcommand]:
    """Returns the plug-ins' commands that have this `Subcommand.parent`."""
    return [command for _, command in COMMANDS.installed() if command.parent == parent]


def add_plugin_commands(group: click.Group, path: str) -> None:
    """Adds the commands whose parent is `path` to that group. A plug-in cannot replace one of the core's."""
    for declared in commands_under(path):
        if declared.name not in group.commands and isinstance(command := declared.load(), click.Command):
            group.add_command(command, declared.name)
