"""Declares the plug-in `dask` (`onethrone.plugin`)."""

from __future__ import annotations

from onethrone.plugin import Plugin

PLUGIN = Plugin(
    name="dask",
    summary="Spreads a campaign over the machines of a Dask cluster.",
)
