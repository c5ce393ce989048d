"""Servers whose disk is slow."""

from __future__ import annotations

import random

from onethrone.nemesis.kinds.backends import DEVICE_MAPPER, SECCOMP
from onethrone.nemesis.kinds.interface import FaultTemplate, OnServers, Param, Params

_DRAWN: dict[str, Params] = {"slow": {"delay_ms": 50}, "very slow": {"delay_ms": 500}}


class DiskSlow(OnServers):
    name = "disk-slow"
    noun = "slow disk"
    doc = (
        "The disk of the server's data is slow: each read and write takes longer. It is a small disk of its own, never "
        "the host's."
    )
    backends = (SECCOMP, DEVICE_MAPPER)
    params = {"delay_ms": Param("how much longer", 10, 10_000)}
    effect = "disk"
    others = (
        FaultTemplate(name, "leader", variant="slow"),
        FaultTemplate(name, "leader", variant="very slow"),
        FaultTemplate(name, "follower", variant="very slow"),
        FaultTemplate(name, "followers", variant="slow"),
    )
    outlasts = True
    conflicts = {
        "disk-full": "for disk-full a run keeps the servers' data in memory, where no disk can be slow",
        "power-cut": "for disk-slow a run keeps the servers' data on a disk that a power cut takes with it",
    }
    style = "poor"
    request = {"do": "disk"}
    start_verbs = ("has a slow disk", "have slow disks")
    stop_verbs = ("has a fast disk again", "have fast disks again")
    simulation = "SlowDisk"
    not_attached = "the server's data is on its host's own disk, which is never made slow"

    def size(self, params: Params) -> dict[str, float] | None:
        return {"delay_s": params["delay_ms"] / 1000}

    def draw(self, rng: random.Random, variant: str) -> Params:
        """Does not use `rng`, so that seeds draw the same schedules as before this kind existed."""
        return _DRAWN.get(variant, {})
