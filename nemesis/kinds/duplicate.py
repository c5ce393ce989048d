"""Links that deliver packets twice."""

from __future__ import annotations

import random

from onethrone.nemesis.kinds.interface import PERCENT, AtSender, FaultTemplate, Params


class Duplicate(AtSender):
    name = "duplicate"
    noun = "packet duplication"
    link_state = "duplicating packets"
    doc = "A random fraction of the packets is delivered twice."
    needs = "dup"
    params = {"percent": PERCENT}
    others = (FaultTemplate(name, "", "shatter"),)

    def draw(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((5, 20, 50))}
