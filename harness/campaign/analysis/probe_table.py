"""The table that shows which single faults a campaign probed on one system (`nemesis.sweep`).

    Fault               leader     follower
    disk-full                2   incomplete      tried, but the probe never got to its end
    kill                     3            2      probed twice
    partition (split)  not yet                   blank: impossible on that role

A row or a column without any possible probe is left out.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple

from onethrone.checker.conclusions.scenarios import Reach
from onethrone.harness.campaign.analysis.overview import SystemOverview
from onethrone.nemesis import pairs, sweep

ProbeState = Literal["probed", "incomplete", "not yet"]

EXPLANATION = (
    "After each single fault, a probe heals it, forces a failover that needs the affected server, restarts that "
    "server, and reads from it."
)
LEGEND = (
    'A number counts the completed probes. "Incomplete" means that the fault had no effect, or that the run failed or '
    "ended during the probe. A blank cell is impossible."
)


class ProbeCell(NamedTuple):
    """How often one fault was probed on one role."""

    reach: Reach

    @property
    def state(self) -> ProbeState:
        """Whether some attempt was completed, every attempt ended early, or there was none."""
        if self.reach.reached:
            return "probed"
        return "incomplete" if self.reach.tried else "not yet"

    def __str__(self) -> str:
        return f"{self.reach.reached:,}" if self.reach.reached else self.state


class SingleFaultTable(NamedTuple):
    """One system's table. It has no rows if no probe is possible, or if the campaign is older than the sweep."""

    roles: list[str]
    """The headings of the columns, in the system's own words."""
    rows: dict[str, list[ProbeCell | None]]
    """The label of a fault -> its cell for each role, or None where it is impossible."""

    def names(self, state: ProbeState) -> Iterator[str]:
        """Yields a phrase such as "kill on the leader" for each cell in this state."""
        for fault, cells in self.rows.items():
            for role, cell in zip(self.roles, cells, strict=True):
                if cell and cell.state == state:
                    yield f"{fault} on the {role}"


def probe_table(system: SystemOverview) -> SingleFaultTable:
    """Returns how often each possible fault was probed on each of a system's roles."""
    probes = filter(None, map(sweep.probe_named, system.possible_probes))
    cells = {(each.fault, each.role): ProbeCell(system.covered.probes.get(each.name, Reach())) for each in probes}
    roles = [role for role in sweep.ROLES if any(role == possible for _, possible in cells)]
    rows = {fault: [cells.get((fault, role)) for role in roles] for fault, _ in sorted(cells)}
    return SingleFaultTable([_role_label(system, role) for role in roles], rows)


def _role_label(system: SystemOverview, role: str) -> str:
    """Returns a role's label in the words of the system, or of the plug-in whose election it tests."""
    if counting := system.covered.counting:
        return counting.role_names.get(role, role)
    return {pairs.LEADER: system.words.leader, pairs.FOLLOWER: system.words.follower}.get(role, role)
