"""The `cpu-throttle` fault, which lets a server run for only part of the time."""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers, Param, Params, log_uniform

PERIOD_MS = 100
"""The default period, which is also that of Linux's CPU quotas (`cpu.max`), and so of Kubernetes' CPU limits."""


def period_ms(params: Params) -> float:
    """Returns the throttling period in milliseconds for a fault with these parameters."""
    return float(params.get("period_ms", PERIOD_MS))


class CpuThrottle(OnServers):
    name = "cpu-throttle"
    noun = "CPU throttling"
    synonyms = ("cpu", "throttle")
    doc = "The server runs for only part of each period, as under a CPU limit."
    params = {
        "percent": Param("percentage of the time that the server may run", 1, 99),
        "period_ms": Param(f"length of one period; default: {PERIOD_MS}", 50, 60_000, optional=True),
    }
    effect = "cpu"
    others = (
        FaultTemplate(name, "leader"),
        FaultTemplate(name, "leader", variant="long stops"),
        FaultTemplate(name, "follower", variant="long stops"),
        FaultTemplate(name, "followers"),
    )
    request = {"do": "throttle", "period_ms": PERIOD_MS}
    start_verbs = ("is throttled", "are throttled")
    stop_verbs = ("runs at full speed again", "run at full speed again")
    default_use = DefaultUse.SERVERS
    simulation = "Throttle"

    def size(self, params: Params) -> dict[str, float] | None:
        """Returns the lost share of time as `drift`, and the extra time for one period's work as `delay_s`."""
        share = params["percent"] / 100
        return {"delay_s": period_ms(params) / 1000 * (1 - share) / share, "drift": 1 - share}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        percent = log_uniform(rng, 2, 50)
        return {"percent": percent, "period_ms": log_uniform(rng, 300, 3000)} if variant else {"percent": percent}

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        if "ran_percent" not in evidence:
            return ""
        return (
            f"the server ran {evidence['ran_percent']:.1f} % of the time, "
            f"with pauses of up to {evidence['stop_ms']:.0f} ms"
        )
