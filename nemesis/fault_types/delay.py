"""The `delay` fault, which adds network latency."""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.backends import DELAY_LINE, NETEM
from onethrone.nemesis.fault_types.interface import (
    DELAY_MS,
    AtSender,
    DefaultUse,
    FaultTemplate,
    Param,
    Params,
    log_uniform,
)


class Delay(AtSender):
    name = "delay"
    noun = "packet delay"
    link_state = "delaying packets"
    doc = "Packets arrive late. With jitter, they may also arrive out of order."
    backends = (NETEM, DELAY_LINE)
    params = {"delay_ms": DELAY_MS, "jitter_ms": Param("random variation of the delay", 0, 60_000, optional=True)}
    others = (FaultTemplate(name, "", "shatter"), FaultTemplate(name, "leader", "isolate"))
    simplicity = 10
    default_use = DefaultUse.ALWAYS
    simulation = "PacketDelay"
    synonyms = ("latency",)

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": (params["delay_ms"] + params.get("jitter_ms", 0)) / 1000}

    def describe(self, begins: bool, hosts: list[str], value: Mapping[str, Any]) -> str:
        size = f" by {value['delay_ms']} ms" if begins and "delay_ms" in value else ""
        return super().describe(begins, hosts, value) + size

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"delay_ms": log_uniform(rng, 5, 500), "jitter_ms": log_uniform(rng, 1, 100)}
