"""Links that damage packets."""

from __future__ import annotations

import random

from onethrone.nemesis.kinds.interface import PERCENT, AtSender, FaultTemplate, Params


class Corrupt(AtSender):
    name = "corrupt"
    noun = "packet corruption"
    link_state = "corrupting packets"
    doc = "A random fraction of the packets has a bit flipped."
    needs = "netem"
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "random", "isolate"),)

    def draw(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((1, 5, 20))}
