"""Servers whose disk is slow, or hangs."""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Any

from onethrone.nemesis.fault_types.backends import SECCOMP
from onethrone.nemesis.fault_types.interface import DefaultUse, FaultTemplate, OnServers, Param, Params, log_uniform
from onethrone.nemesis.formatting import describe_syncs

_DELAY_RANGES_MS = {"slow": (20, 300), "very slow": (500, 3000)}


class DiskSlow(OnServers):
    name = "disk-slow"
    noun = "slow disk"
    doc = "Each sync, such as fsync, takes longer. If the delay is longer than the fault, syncs hang until it ends."
    backends = (SECCOMP,)
    params = {"delay_ms": Param("extra time for each sync", 1, 600_000)}
    effect = "disk"
    others = (
        FaultTemplate(name, "leader", variant="slow"),
        FaultTemplate(name, "leader", variant="very slow"),
        FaultTemplate(name, "follower", variant="very slow"),
        FaultTemplate(name, "followers", variant="slow"),
    )
    style = "poor"
    request = {"do": "syncs"}
    start_verbs = ("has a slow disk", "have slow disks")
    stop_verbs = ("has a fast disk again", "have fast disks again")
    default_use = DefaultUse.SERVERS
    simulation = "SlowDisk"
    needs_own_server = "a server's disk syncs can only be delayed if Onethrone starts the server"

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": params["delay_ms"] / 1000}

    def pick_params(self, rng: random.Random, variant: str) -> Params:
        return {"delay_ms": log_uniform(rng, *_DELAY_RANGES_MS[variant or "slow"])}

    def describe_measurement(self, evidence: Mapping[str, Any]) -> str:
        return describe_syncs(evidence, "delayed")
