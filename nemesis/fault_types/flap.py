"""A partition that comes and goes."""

from __future__ import annotations

import random
from typing import Any

from onethrone.nemesis.fault_types.interface import (
    DefaultUse,
    FaultTemplate,
    OnLinks,
    Param,
    Params,
    Request,
    log_uniform,
)


class Flap(OnLinks):
    name = "flap"
    noun = "flapping partition"
    link_state = "flapping"
    doc = "A partition that comes and goes."
    params = {
        "cut_ms": Param("how long each partition lasts", 10, 60_000),
        "whole_ms": Param("how long the links work between partitions", 10, 60_000),
    }
    others = (
        FaultTemplate(name, "leader", "link"),
        FaultTemplate(name, "follower", "isolate"),
        FaultTemplate(name, "leader", "isolate"),
    )
    simplicity = 6
    style = "partition"
    default_use = DefaultUse.ALWAYS
    simulation = "FlappingLinks"

    def link(self, params: Params) -> dict[str, Any]:
        return {"drop": True}

    def extra_fields(self, params: Params) -> Request:
        return {"flap": dict(params)}

    def size(self, params: Params) -> dict[str, float] | None:
        cut_ms = params["cut_ms"]
        return {"loss": cut_ms / (cut_ms + params["whole_ms"]), "delay_s": cut_ms / 1000}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"cut_ms": log_uniform(rng, 50, 800), "whole_ms": log_uniform(rng, 50, 800)}
