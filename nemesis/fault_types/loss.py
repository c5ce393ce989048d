"""Links that lose packets."""

from __future__ import annotations

import random
from typing import Any

from onethrone.nemesis.fault_types.backends import NUMGEN
from onethrone.nemesis.fault_types.interface import PERCENT, DefaultUse, FaultTemplate, OnLinks, Params


class PacketLoss(OnLinks):
    name = "loss"
    noun = "packet loss"
    link_state = "losing packets"
    doc = "Packets are dropped at random."
    backends = (NUMGEN,)
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "", "shatter"), FaultTemplate(name, "leader", "isolate"))
    simplicity = 7
    default_use = DefaultUse.ALWAYS
    simulation = "PacketLoss"

    def link(self, params: Params) -> dict[str, Any]:
        return {"loss_percent": params["percent"]}

    def size(self, params: Params) -> dict[str, float] | None:
        return {"loss": params["percent"] / 100}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((2, 5, 10, 20, 40))}
