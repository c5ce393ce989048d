"""Hosts whose own wall clock is wrong."""

from __future__ import annotations

import random

from onethrone.nemesis.fault_types.backends import HOST_CLOCK
from onethrone.nemesis.fault_types.interface import FaultError, FaultSpec, FaultTemplate, OnServers, Param, Params

JUMP, DRIFT = "jump", "drift"
HOUR_MS = 3_600_000

_PARAM_OF_CHANGE = {JUMP: "offset_ms", DRIFT: "rate"}
_PARAMS_BY_VARIANT: dict[str, Params] = {
    "ahead": {"change": JUMP, "offset_ms": HOUR_MS},
    "back": {"change": JUMP, "offset_ms": -HOUR_MS},
    "fast": {"change": DRIFT, "rate": 1.1},
    "slow": {"change": DRIFT, "rate": 0.9},
}


class HostClockFault(OnServers):
    name = "host-clock"
    noun = "host clock skew"
    doc = "The whole host's wall clock jumps or drifts."
    backends = (HOST_CLOCK,)
    params = {
        "change": Param("how the clock changes", choices=(JUMP, DRIFT)),
        "offset_ms": Param(
            "for jump, how far the clock jumps; negative values jump back", -86_400_000, 86_400_000, optional=True
        ),
        "rate": Param("for drift, clock seconds per real second", 0.5, 2, optional=True),
    }
    effect = "clock"
    others = (
        FaultTemplate(name, "leader", variant="ahead"),
        FaultTemplate(name, "leader", variant="back"),
        FaultTemplate(name, "followers", variant="back"),
        FaultTemplate(name, "leader", variant="fast"),
        FaultTemplate(name, "minority", variant="slow"),
    )
    conflicts = {
        "clock": "`clock` skews a server's clock relative to the host's clock, so the host's clock must be correct"
    }
    request = {"do": "host-clock"}
    start_verbs = ("has a wrong host clock", "have wrong host clocks")
    stop_verbs = ("has the correct time again", "have the correct time again")
    simulation = "HostClockFault"

    def check_params(self, fault: FaultSpec) -> None:
        change = fault.params["change"]
        if set(fault.params) != {"change", _PARAM_OF_CHANGE[change]}:
            raise FaultError(
                "params", f"a host clock {change} needs {_PARAM_OF_CHANGE[change]}, and takes no other parameter"
            )

    def size(self, params: Params) -> dict[str, float] | None:
        if params["change"] == JUMP:
            return {"delay_s": abs(params["offset_ms"]) / 1000}
        return {"drift": abs(params["rate"] - 1)}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return _PARAMS_BY_VARIANT.get(variant, {})
