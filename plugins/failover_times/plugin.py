"""Declares the plug-in `failover_times` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.declarations.commands import Subcommand
from onethrone.extension import Offer
from onethrone.plugin import Plugin


def _command() -> object:
    from onethrone.plugins.failover_times.command import failover

    return failover


def _listing() -> object:
    from onethrone.plugins.failover_times.listing import LISTING

    return LISTING


def _rounds() -> object:
    from onethrone.plugins.failover_times.rounds import all_rounds

    return all_rounds


PLUGIN = Plugin(
    name="failover_times",
    summary="Measures how long failovers take.",
    extends=("serve", "system_files"),
    commands=(Subcommand("failover", "Measure how long failovers take.", "Test your system", _command),),
    offers=(
        Offer("system_files.check", "failovers", _rounds),
        Offer("serve", "failover", _listing),
    ),
)
