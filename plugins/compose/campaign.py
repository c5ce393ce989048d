"""How a campaign treats a Compose file."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.harness.campaign.planning.extension import (
    CampaignPlanning,
    TargetTraits,
)
from onethrone.harness.plan import speedup
from onethrone.harness.plan.schema import Plan


class ComposeCampaigns(CampaignPlanning):
    """Plans campaigns on Compose files."""

    def traits(self) -> TargetTraits:
        """The file's services are the hosts, and only a first boot shows which of them form the cluster."""
        return TargetTraits(has_fixed_hosts=True, boots_first=True)

    def hints(self, run: Plan) -> Iterator[str]:
        """Suggests shorter timeouts, unless the campaign can shorten them itself."""
        if speedup.fastest(run) == 1:
            yield "to test more failovers in the same time, use a copy of your Compose file with shorter timeouts"
