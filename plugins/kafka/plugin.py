"""Declares the plug-in `kafka` (`onethrone.plugin`)."""

from __future__ import annotations

from pathlib import Path

from onethrone.extension import Offer
from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="kafka",
    summary="Tests Apache Kafka's partition leaders and controllers.",
    needs=("system_files",),
    offers=(Offer("system_files", "kraft", lambda: Path(__file__).with_name("controllers")),),
)
