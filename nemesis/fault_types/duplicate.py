"""Links that deliver packets twice."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.backends import DUP
from onethrone.nemesis.fault_types.interface import PERCENT, AtSender, DefaultUse, FaultTemplate, Params


class Duplicate(AtSender):
    name = "duplicate"
    noun = "packet duplication"
    link_state = "duplicating packets"
    doc = "Random packets are delivered twice."
    backends = (DUP,)
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "", "shatter"),)
    default_use = DefaultUse.ALWAYS
    simulation = "PacketDuplication"

    def size(self, params: Params) -> dict[str, float] | None:
        return {}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((5, 20, 50))}
