"""Declares the plug-in `maven` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.systems.packages.source import ProgramSource


def _program_source() -> ProgramSource:
    from onethrone.plugins.maven.program_source import MavenSource

    return MavenSource()


PLUGIN = Plugin(
    name="maven",
    summary="Fetches Java programs from Maven repositories.",
    program_sources=(Named("maven", _program_source),),
)
