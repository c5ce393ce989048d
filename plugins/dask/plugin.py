"""Declares the plug-in `dask` (`onethrone.plugin`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from onethrone.extension import Named
from onethrone.plugin import Campaigning, Plugin

if TYPE_CHECKING:
    from onethrone.harness.campaign.jobs.remote import WorkerCluster


def _campaign_workers() -> WorkerCluster:
    from onethrone.plugins.dask.cluster import DaskWorkers

    return DaskWorkers()


PLUGIN = Plugin(
    name="dask",
    summary="Spreads a campaign over the machines of a Dask cluster.",
    campaigns=(Campaigning(workers=Named("Dask", _campaign_workers)),),
)
