"""Declares the plug-in `bisect` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.declarations.commands import Subcommand
from onethrone.extension import Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.report.advisors import Advisor


def _command() -> object:
    from onethrone.plugins.bisect.command import bisect

    return bisect


def _listing() -> object:
    from onethrone.plugins.bisect.listing import LISTING

    return LISTING


def _advisor() -> Advisor:
    from onethrone.plugins.bisect.advisor import BisectAdvisor

    return BisectAdvisor()


PLUGIN = Plugin(
    name="bisect",
    summary="Finds the release that fixed or introduced a bug.",
    extends=("serve",),
    commands=(
        Subcommand("bisect", "Find the release that fixed or introduced a bug.", "Reproduce a failure", _command),
    ),
    offers=(Offer("serve", "bisect", _listing),),
    advisors=(_advisor,),
)
