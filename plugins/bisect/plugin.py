"""Declares the plug-in `bisect` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.commands import Subcommand
from onethrone.extension import Offer
from onethrone.plugin import Plugin


def _command() -> object:
    from onethrone.plugins.bisect.command import bisect

    return bisect


def _listing() -> object:
    from onethrone.plugins.bisect.listing import LISTING

    return LISTING


PLUGIN = Plugin(
    name="bisect",
    summary="Finds the release that fixed or introduced a bug.",
    commands=(
        Subcommand("bisect", "Find the release that fixed or introduced a bug.", "Reproduce a failure", _command),
    ),
    extends=("serve",),
    offers=(Offer("serve", "bisect", _listing),),
)
