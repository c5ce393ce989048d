"""Declares the plug-in `nats` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named, Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.systems import System


def _system() -> type[System]:
    from onethrone.plugins.nats.system import Nats

    return Nats


def _compose_knowledge() -> object:
    from onethrone.plugins.nats.compose import KNOWLEDGE

    return KNOWLEDGE


def _client_setup() -> object:
    from onethrone.plugins.nats.client_setup import CLIENT_SETUP

    return CLIENT_SETUP


PLUGIN = Plugin(
    name="nats",
    summary="Tests NATS JetStream.",
    needs=("pypi",),
    extends=("attach", "compose", "images", "system_files"),
    offers=(
        Offer("attach", "nats", _client_setup),
        Offer("compose", "nats", _compose_knowledge),
    ),
    systems=(Named("nats", _system),),
)
