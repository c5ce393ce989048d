"""How a campaign plans lease tests."""

from __future__ import annotations

from collections.abc import Sequence

from onethrone.checker.text.plural import plural
from onethrone.harness.campaign.planning.extension import (
    ForecastPart,
    TargetTraits,
)
from onethrone.harness.plan.schema import (
    Plan,
    host_names,
    system_of,
)
from onethrone.nemesis.faults import default_fault_types
from onethrone.plugins.leases.nemesis.lease_roles import usual_candidate_faults
from onethrone.plugins.leases.systems.parts import lease_profile
from onethrone.plugins.system_files.campaign import SystemFileCampaigns


class LeaseForecast(ForecastPart, frozen=True):
    """`stores` is how many of the hosts run the lock service. The others are candidates."""

    stores: int

    def describe_sizes(self, hosts: Sequence[int]) -> str:
        """Counts the candidates and the lock servers separately."""
        sizes = " or ".join(str(size - self.stores) for size in hosts)
        return f"{sizes} candidates, {plural(self.stores, 'lock server')}"


class LeaseCampaigns(SystemFileCampaigns):
    """Plans campaigns on lease files, which get the same hints as other system files."""

    def traits(self) -> TargetTraits:
        """Returns the traits of all lease tests."""
        why = "not supported by every candidate program; to try anyway, list it in [fault_sets]"
        usual = usual_candidate_faults(in_campaign=True)
        not_for_candidates = [fault_type for fault_type in default_fault_types() if fault_type not in usual]
        return TargetTraits(
            keeps_run_length=True,
            # An overlap lasts for a part of the lease, less the fixed delays of the lock service and the candidates.
            # So a short lease hides many overlaps.
            needs_normal_timeouts=True,
            opt_in_faults=dict.fromkeys(not_for_candidates, why),
        )

    def forecast(self, run: Plan) -> LeaseForecast | None:
        """Returns the size of the lock service."""
        part = lease_profile(system_of(run).profile())
        return LeaseForecast(len(host_names(run)) - len(part.candidates)) if part else None
