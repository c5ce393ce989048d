"""Links on which connections are refused."""

from __future__ import annotations

from typing import Any

from onethrone.nemesis.fault_types.backends import REJECT
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnLinks, Params


class Refuse(OnLinks):
    name = "refuse"
    noun = "connection reset"
    doc = "Connections between servers are reset, so they fail at once instead of timing out."
    backends = (REJECT,)
    effect = "drops"
    link_state = "resetting connections"
    healed_state = "restored"
    deposing = (FaultTemplate(name, "leader", "isolate"),)
    others = (
        FaultTemplate(name, "leader", "isolate", 0.05, 0.3),
        FaultTemplate(name, "leader", "link"),
        FaultTemplate(name, "follower", "isolate"),
        FaultTemplate(name, "", "shatter", 0.2, 0.6),
    )
    permanent = (FaultTemplate(name, "", "isolate"),)
    default_use = DefaultUse.SWARM_DEPOSING | DefaultUse.CAMPAIGNS
    simulation = "RefusingLinks"
    refuses = True

    def link(self, params: Params) -> dict[str, Any]:
        return {"refuse": True}
