"""Declares the plug-in `conda` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.systems.packages.source import ProgramSource


def _program_source() -> ProgramSource:
    from onethrone.plugins.conda.program_source import CondaSource

    return CondaSource()


PLUGIN = Plugin(
    name="conda",
    summary="Fetches programs from conda-forge.",
    program_sources=(Named("conda", _program_source),),
)
