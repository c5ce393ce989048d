"""The `slow` fault, which queues the packets that exceed a bandwidth limit."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.backends import TBF
from onethrone.nemesis.fault_types.interface import (
    BURST_BYTES,
    BYTES_PER_S,
    AtSender,
    DefaultUse,
    FaultTemplate,
    Params,
    log_uniform,
)


class Slow(AtSender):
    name = "slow"
    noun = "slow network"
    link_state = "slow"
    doc = "Bandwidth is limited, and packets over the limit are queued."
    backends = (TBF,)
    params = {"bytes_per_s": BYTES_PER_S}
    others = (FaultTemplate(name, "", "shatter"), FaultTemplate(name, "leader", "isolate"))
    simplicity = 9
    default_use = DefaultUse.ALWAYS
    simulation = "SlowLinks"

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": BURST_BYTES / params["bytes_per_s"]}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"bytes_per_s": log_uniform(rng, 300, 20_000)}
