"""Declares a subcommand, so that `onethrone --help` can list it without importing it."""

from __future__ import annotations

from typing import Literal, NamedTuple

from onethrone.extension import Loader

HelpSection = Literal[
    "Test your system",
    "Look at results",
    "Reproduce a failure",
    "Hosts and your shell",
    "Only for Onethrone's built-in test server",
]


class Subcommand(NamedTuple):
    """A subcommand of `onethrone`.

    Attributes:
        name: The word that follows `onethrone`.
        summary: Its line in `onethrone --help`.
        section: The heading above that line. The core's commands come first in each section.
        load: Imports and returns the `click.Command`.
        parent: The group that it belongs to, if not `onethrone` itself.
    """

    name: str
    summary: str
    section: HelpSection
    load: Loader[object]
    parent: Literal["", "hosts images"] = ""
