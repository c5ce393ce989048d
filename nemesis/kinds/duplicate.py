"""Links that deliver packets twice."""

from __future__ import annotations

import random

from onethrone.nemesis.kinds.backends import DUP
from onethrone.nemesis.kinds.interface import PERCENT, AtSender, Draw, FaultTemplate, Params


class Duplicate(AtSender):
    name = "duplicate"
    noun = "packet duplication"
    link_state = "duplicating packets"
    doc = "Packets are delivered twice at random."
    backends = (DUP,)
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "", "shatter"),)
    drawn = Draw.ALWAYS
    simulation = "PacketDuplication"

    def size(self, params: Params) -> dict[str, float] | None:
        return {}

    def draw(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((5, 20, 50))}
