"""Declares the plug-in `zookeeper` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.systems.interface import System


def _system() -> type[System]:
    from onethrone.plugins.zookeeper.system import ZooKeeper

    return ZooKeeper


PLUGIN = Plugin(
    name="zookeeper",
    summary="Tests Apache ZooKeeper.",
    systems=(Named("zookeeper", _system),),
)
