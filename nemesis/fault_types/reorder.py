"""Links on which packets overtake each other."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.backends import DELAY_LINE, NETEM
from onethrone.nemesis.fault_types.interface import (
    DELAY_MS,
    PERCENT,
    AtSender,
    DefaultUse,
    FaultTemplate,
    Params,
    log_uniform,
)


class Reorder(AtSender):
    name = "reorder"
    noun = "packet reordering"
    link_state = "reordering packets"
    doc = "Packets arrive out of order: some are sent at once, and the rest are delayed."
    backends = (NETEM, DELAY_LINE)
    params = {"percent": PERCENT, "delay_ms": DELAY_MS}
    others = (FaultTemplate(name, "", "shatter"),)
    default_use = DefaultUse.ALWAYS
    simulation = "PacketReordering"

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": params["delay_ms"] / 1000}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"percent": rng.choice((5, 20, 50)), "delay_ms": log_uniform(rng, 5, 100)}
