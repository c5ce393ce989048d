"""The `rate` fault, which drops the packets that exceed a bandwidth limit."""

from __future__ import annotations

import random
from typing import Any

from onethrone.nemesis.fault_types.backends import LIMIT
from onethrone.nemesis.fault_types.interface import (
    BURST_BYTES,
    BYTES_PER_S,
    DefaultUse,
    FaultTemplate,
    OnLinks,
    Params,
    log_uniform,
)


class BandwidthLimit(OnLinks):
    name = "rate"
    noun = "bandwidth limit"
    link_state = "rate-limited"
    doc = "Bandwidth is limited, and packets over the limit are dropped."
    backends = (LIMIT,)
    params = {"bytes_per_s": BYTES_PER_S}
    others = (FaultTemplate(name, "", "shatter"), FaultTemplate(name, "leader", "isolate"))
    simplicity = 8
    default_use = DefaultUse.ALWAYS
    simulation = "RateLimit"

    def link(self, params: Params) -> dict[str, Any]:
        return {"bytes_per_s": params["bytes_per_s"]}

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": BURST_BYTES / params["bytes_per_s"]}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"bytes_per_s": log_uniform(rng, 1_000, 50_000)}
