"""The `corrupt` fault, which flips bits in packets."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.backends import DELAY_LINE, NETEM
from onethrone.nemesis.fault_types.interface import PERCENT, AtSender, DefaultUse, FaultTemplate, Params


class Corrupt(AtSender):
    name = "corrupt"
    noun = "packet corruption"
    link_state = "corrupting packets"
    doc = "Random packets are corrupted by flipping one bit."
    backends = (NETEM, DELAY_LINE)
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "random", "isolate"),)
    default_use = DefaultUse.ALWAYS
    simulation = "PacketLoss"

    def size(self, params: Params) -> dict[str, float] | None:
        return {"loss": params["percent"] / 100}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((1, 5, 20))}
