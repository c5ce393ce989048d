"""Declares the plug-in `kafka` (`onethrone.plugin`)."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.declarations.systems import InstalledFile
from onethrone.extension import Offer
from onethrone.plugin import Plugin

if TYPE_CHECKING:
    from onethrone.checker.model.extensions import HistoryExtension

_FOLDERS = {"kafka": Path(__file__).with_name("partition"), "kraft": Path(__file__).with_name("controllers")}


def _history() -> tuple[HistoryExtension, ...]:
    from onethrone.plugins.kafka.delays import EXTENSIONS

    return EXTENSIONS


def _known_bugs() -> object:
    from onethrone.plugins.kafka.known_bugs import BUGS

    return BUGS


PLUGIN = Plugin(
    name="kafka",
    summary="Tests Apache Kafka's partition leaders and controllers.",
    needs=("failover_settings", "maven", "pypi", "system_files"),
    extends=("known_bugs",),
    systems=tuple(InstalledFile(name, folder / "system.toml") for name, folder in _FOLDERS.items()),
    offers=(
        *(Offer("system_files", name, partial(Path, folder)) for name, folder in _FOLDERS.items()),
        Offer("known_bugs", "kafka", _known_bugs),
    ),
    history=(_history,),
)
