"""Declares the plug-in `etcd` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.extension import Named, Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.systems import System


def _system() -> type[System]:
    from onethrone.plugins.etcd.system import Etcd

    return Etcd


def _compose_knowledge() -> object:
    from onethrone.plugins.etcd.compose import KNOWLEDGE

    return KNOWLEDGE


def _client_setup() -> object:
    from onethrone.plugins.etcd.client_setup import CLIENT_SETUP

    return CLIENT_SETUP


PLUGIN = Plugin(
    name="etcd",
    summary="Tests etcd.",
    extends=("attach", "compose", "images", "leases", "system_files"),
    offers=(
        Offer("attach", "etcd", _client_setup),
        Offer("compose", "etcd", _compose_knowledge),
        Offer("leases", "etcd", lambda: Path(__file__).with_name("as_store.toml")),
    ),
    systems=(Named("etcd", _system),),
)
