"""Declares the plug-in `zookeeper` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.extension import Named, Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.systems import System


def _system() -> type[System]:
    from onethrone.plugins.zookeeper.system import ZooKeeper

    return ZooKeeper


def _compose_knowledge() -> object:
    from onethrone.plugins.zookeeper.compose import KNOWLEDGE

    return KNOWLEDGE


def _client_setup() -> object:
    from onethrone.plugins.zookeeper.client_setup import CLIENT_SETUP

    return CLIENT_SETUP


PLUGIN = Plugin(
    name="zookeeper",
    summary="Tests Apache ZooKeeper.",
    needs=("maven",),
    extends=("attach", "compose", "leases", "system_files"),
    offers=(
        Offer("attach", "zookeeper", _client_setup),
        Offer("compose", "zookeeper", _compose_knowledge),
        Offer("leases", "zookeeper", lambda: Path(__file__).with_name("as_store.toml")),
    ),
    systems=(Named("zookeeper", _system),),
)
