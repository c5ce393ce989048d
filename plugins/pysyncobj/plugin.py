"""Declares the plug-in `pysyncobj` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.systems import System


def _system() -> type[System]:
    from onethrone.plugins.pysyncobj.system import PySyncObj

    return PySyncObj


PLUGIN = Plugin(
    name="pysyncobj",
    summary="Tests the Raft library pysyncobj.",
    needs=("pypi",),
    systems=(Named("pysyncobj", _system),),
)
