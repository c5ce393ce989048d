"""Declares the plug-in `etcd` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.harness.systems.interface import System


def _system() -> type[System]:
    from onethrone.plugins.etcd.system import Etcd

    return Etcd


PLUGIN = Plugin(
    name="etcd",
    summary="Tests etcd.",
    systems=(Named("etcd", _system),),
)
