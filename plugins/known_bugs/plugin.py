"""Declares the plug-in `known_bugs` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.report.advisors import Advisor


def _advisor() -> Advisor:
    from onethrone.plugins.known_bugs.advisor import KnownBugAdvisor

    return KnownBugAdvisor()


PLUGIN = Plugin(
    name="known_bugs",
    summary="Recognizes the bugs that Onethrone has already found.",
    advisors=(_advisor,),
)
