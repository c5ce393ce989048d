"""Declares the plug-in `serve` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.commands import Subcommand
from onethrone.plugin import Plugin


def _command() -> object:
    from onethrone.plugins.serve.command import serve

    return serve


PLUGIN = Plugin(
    name="serve",
    summary="Serves runs and campaigns to a browser.",
    commands=(
        Subcommand("serve", "Browse runs and campaigns, including those in progress.", "Look at results", _command),
    ),
)
